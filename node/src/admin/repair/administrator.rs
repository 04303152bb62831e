//! `node repair admin`.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
};

use toml_edit::{Array, DocumentMut, table, value};

use super::{
    super::files::{write_members, write_relays},
    edit::{load, recorded_members, replace},
};
use crate::{
    Failure,
    certificates::{
        self,
        authority::{Authority, CERTIFICATE_FILE, CLIENT_VALIDITY},
    },
    cluster::{gate::Gate, peers},
    config::{MemberSettings, NodeConfig},
    control::repaired_name,
    durable::{self, beside},
    layout::Layout,
    output::say,
    relays::Relays,
};

/// The keys are complete before they get a role, and a repeated command continues with them. An
/// interruption therefore leaves no administrator without keys.
pub(super) fn run(file: &Path, folder: &Path) -> Result<(), Failure> {
    let config = load(file)?;
    let mut roles: DocumentMut = Gate::check(&config.node.access)?.parse()?;
    let is_free = !folder.exists() || fs::read_dir(folder).is_ok_and(|mut it| it.next().is_none());
    if !is_free || folder.file_name().is_none() {
        return Err(format!(
            "{} exists: choose a new folder; nothing was changed",
            folder.display()
        )
        .into());
    }
    let draft = beside(folder, ".repair.new");
    if !draft.join("members").exists() {
        create(&config, &draft)?;
    }
    let key = Layout::open(&draft)?.client_secret()?.public().to_string();
    let mut entry = table();
    entry["key"] = value(&key);
    entry["roles"] = value(Array::from_iter(["admin"]));
    if roles["peers"].is_inline_table() {
        entry.make_value();
    }
    roles["peers"][&repaired_name(&key)].or_insert(entry);
    replace(&config.node.access, &roles.to_string(), |it| {
        Gate::check(it).map(drop)
    })?;
    durable::rename(&draft, folder)?;
    say!(
        "{0} has the keys of the administrator {1}. Start node {2}, or send it SIGHUP. The other nodes accept the keys as soon as there is a leader. Then:\n  \
         blixard member ls --cluster {0}\nRemove the lost administrators with `blixard member rm KEY`. The key of the first administrator is in {3}.",
        folder.display(),
        repaired_name(&key),
        config.node.id,
        config.node.access.display()
    );
    Ok(())
}

/// Writes the folder of a client. The list of members comes last.
fn create(config: &NodeConfig, folder: &Path) -> Result<(), Failure> {
    let authority = Authority::open(&config.authority_folder())?;
    certificates::create(
        &folder.join("client"),
        &["client".to_owned()],
        &authority,
        CLIENT_VALIDITY,
    )?;
    durable::write_private(&folder.join(CERTIFICATE_FILE), authority.pem())?;
    write_relays(folder, &Relays::open(&config.authority_folder())?)?;
    // The data of a running node is locked. That node names the members later.
    let mut members = recorded_members(config).unwrap_or_default();
    members.retain(|it| it.id != config.node.id);
    members.extend(own_address(config));
    let members = members
        .into_iter()
        .map(|it| peers::member(it.id, &it.info()));
    write_members(folder, &Vec::from_iter(members))?;
    Ok(())
}

/// Returns this node with the address on which it listens, because its entry may be outdated.
fn own_address(config: &NodeConfig) -> Option<MemberSettings> {
    let mut own = config.own_member()?.clone();
    if let Some(mut bound) = config.server.iroh_bind() {
        let is_local = |it: &SocketAddr| UdpSocket::bind((it.ip(), 0)).is_ok();
        if bound.ip().is_unspecified() {
            bound.set_ip(
                own.iroh
                    .filter(is_local)
                    .map_or_else(|| Ipv4Addr::LOCALHOST.into(), |it| it.ip()),
            );
        }
        own.iroh = Some(bound);
    }
    Some(own)
}
