//! Writes the files of a node or a client that has joined a cluster.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use blixard_services::cluster::{JoinResponse, Member, MemberStatus};

use super::template::{MemberText, Paths, Template};
use crate::{
    Failure,
    durable::{self, create_folder, write_private},
    layout::{self, Layout},
    relays::Relays,
};

/// Key and addresses of a new node.
#[derive(Clone, Debug)]
pub(crate) struct NewNode {
    /// Ed25519 public key.
    pub key: String,
    /// Address for iroh.
    pub iroh: SocketAddr,
    /// URL for gRPC.
    pub url: String,
    /// Addresses at which the node listens, for iroh, gRPC and metrics.
    pub listen: [SocketAddr; 3],
}

/// Writes the list of members by which commands find the cluster. Returns whether it has changed.
///
/// # Errors
///
/// Returns an error if the file cannot be written.
pub fn write_members(folder: &Path, members: &[Member]) -> io::Result<bool> {
    let (known, urls) = listed(members);
    // The file is replaced at once, because other commands may read it.
    let draft = folder.join(format!("members.{}.tmp", std::process::id()));
    blixard_services::private_files::create_folder(&draft)?;
    Layout::write(&draft, &known, &urls)?;
    let (file, new) = (folder.join("members"), draft.join("members"));
    let is_new = !known.is_empty() && fs::read(&file).ok() != Some(fs::read(&new)?);
    if is_new {
        durable::rename(&new, &file)?;
    }
    fs::remove_dir_all(draft)?;
    Ok(is_new)
}

/// Reads the list that [`write_members`] has written.
pub(super) fn read_members(folder: &Path) -> io::Result<Vec<Member>> {
    let layout = Layout::open(folder)?;
    let known = |address: String| {
        Some(address)
            .filter(|it| !it.ends_with(":0"))
            .unwrap_or_default()
    };
    let members = layout.members.iter().map(|it| Member {
        id: it.id,
        key: it.key.to_string(),
        iroh: known(it.iroh.to_string()),
        grpc: known(layout.url(it)),
        ..Member::default()
    });
    Ok(members.collect())
}

/// Returns the members in the form of a [`Layout`], and the URLs that have host names.
pub(super) fn listed(members: &[Member]) -> (Vec<layout::Member>, BTreeMap<u64, String>) {
    let (mut known, mut urls) = (Vec::new(), BTreeMap::new());
    for member in members
        .iter()
        .filter(|it| it.status != MemberStatus::Joined)
    {
        let Ok(key) = member.key.parse() else {
            continue;
        };
        let grpc = member.grpc.strip_prefix("https://").unwrap_or_default();
        if grpc.parse::<SocketAddr>().is_err() && !grpc.is_empty() {
            urls.insert(member.id, member.grpc.clone());
        }
        known.push(layout::Member {
            id: member.id,
            key,
            iroh: member.iroh.parse().unwrap_or(UNKNOWN),
            grpc: grpc.parse().unwrap_or(UNKNOWN),
        });
    }
    (known, urls)
}

/// Writes the configuration file of a new node, and the files that it names. `own` is the folder for the keys and the data of the node.
/// Returns the path of the configuration file.
///
/// # Errors
///
/// Returns an error if a file cannot be written.
pub(crate) fn write_node(
    folder: &Path,
    own: &Path,
    joined: &JoinResponse,
    node: &NewNode,
) -> Result<PathBuf, Failure> {
    let relays = Relays::open(folder)?;
    let id = joined.id.unwrap_or_default();
    let settings = joined.node.clone().unwrap_or_default();
    write_private(&folder.join("peers.toml"), &settings.access)?;
    create_folder(&folder.join("images"))?;
    let mut members = vec![MemberText {
        id,
        key: node.key.clone(),
        iroh: node.iroh.to_string(),
        grpc: node.url.clone(),
    }];
    let others = joined.members.iter();
    let others = others.filter(|it| it.id != id && it.status != MemberStatus::Joined);
    members.extend(others.map(|member| MemberText {
        id: member.id,
        key: member.key.clone(),
        iroh: member.iroh.clone(),
        grpc: member.grpc.clone(),
    }));
    let is_iroh_only =
        settings.carry == "iroh" && joined.members.iter().all(|it| it.grpc.is_empty());
    if is_iroh_only {
        members[0].grpc.clear();
    }
    let template = Template {
        id,
        cluster: &joined.cluster,
        listen: node.listen,
        paths: Paths::new(folder, own),
        relays: &relays,
        is_iroh_only,
        carry: "both",
        raft_carry: &settings.carry,
        election_timeout: settings.election_timeout,
        members: &members,
    };
    let file = folder.join(format!("node-{id}.toml"));
    write_private(&file, &template.text()?)?;
    Ok(file)
}

/// Writes the relays of a cluster into the folder of a node or a client.
pub(crate) fn write_relays(folder: &Path, relays: &Relays) -> io::Result<()> {
    let mut files = relays.files();
    files.try_for_each(|(name, content)| write_private(&folder.join(name), &content))
}

/// Stands for an address that is not known in the list of members.
const UNKNOWN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
