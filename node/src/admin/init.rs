//! Creates the files of a cluster, for nodes on this machine or on other hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _},
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::transport::iroh::EndpointId;
use blixard_services::raft::MAX_CLUSTER_BYTES;
use clap::Args;

pub use super::host_names::Host;
use super::{
    files::write_relays,
    host_names::is_host,
    template::{MemberText, Paths, Template},
};
use crate::{
    Failure,
    certificates::{
        self,
        authority::{self, Authority, CLIENT_VALIDITY, NODE_VALIDITY},
    },
    durable::{self, create_folder, write_private},
    layout::{Layout, Member, free_addresses, reserve},
    output::say,
    relays::{RelayArgs, Relays},
};

/// Default port of nodes on hosts of their own.
pub(crate) const PORT: u16 = 7400;

/// Options of [`create`], and arguments of `node init`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Folder for the files
    pub folder: PathBuf,
    /// Number of nodes on this machine
    #[arg(default_value_t = 3, conflicts_with = "hosts")]
    pub nodes: u64,
    /// Node on a host of its own, such as node-1=10.0.0.1 or node-2=node-2.example.org,10.0.0.2; repeat the option for each node
    #[arg(long = "host", value_name = "NODE=HOST[,ADDRESS]")]
    pub hosts: Vec<Host>,
    /// UDP port for iroh and TCP port for gRPC on each host; metrics use the next port, on the loopback interface only
    #[arg(long, default_value_t = PORT, requires = "hosts")]
    pub port: u16,
    /// Name of the cluster
    #[arg(long, default_value = "demo")]
    pub cluster: String,
    #[command(flatten)]
    relays: RelayArgs,
    /// Serves only iroh, and opens no port for gRPC
    #[arg(long)]
    iroh_only: bool,
}

impl Options {
    /// Returns the options for three nodes on this machine.
    #[must_use]
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: folder.into(),
            nodes: 3,
            hosts: Vec::new(),
            port: PORT,
            cluster: "demo".to_owned(),
            relays: RelayArgs::default(),
            iroh_only: false,
        }
    }
}

/// Creates the files of a cluster on this machine.
///
/// # Errors
///
/// Returns the errors of [`create`].
pub fn init(folder: &Path, nodes: u64) -> Result<(), Failure> {
    create(&Options {
        nodes,
        ..Options::new(folder)
    })
}

/// Creates the authority, the keys, the certificates, the access rules, and a configuration file for each node.
///
/// With [`hosts`](Options::hosts), each node gets a folder that can be copied to its host as a whole, and the administrator gets the folder
/// `admin`. All paths in them are relative to the folder.
///
/// # Errors
///
/// Returns an error if an option is invalid, if the folder already contains a cluster, or if it cannot be written.
pub fn create(options: &Options) -> Result<(), Failure> {
    check_name(&options.cluster)?;
    let (folder, relays) = (&options.folder, options.relays.read()?);
    let on_hosts = !options.hosts.is_empty();
    // The folder with the files of the administrator, and of all nodes on this machine.
    let shared = if on_hosts {
        folder.join("admin")
    } else {
        folder.clone()
    };
    if shared.join("members").exists() {
        return Err(format!("{} has a cluster already", folder.display()).into());
    }
    let count = if on_hosts {
        options.hosts.len() as u64
    } else {
        options.nodes
    };
    if !(1..=9).contains(&count) {
        return Err(format!("a cluster can have 1 to 9 nodes, not {count}").into());
    }
    let places = if on_hosts {
        on_other_hosts(&options.hosts, options.port, &relays)?
    } else {
        on_this_machine(count)?
    };
    create_folder(&shared)?;
    let absolute = folder.canonicalize()?;
    let nodes = write(
        &options.cluster,
        &shared,
        places,
        &relays,
        options.iroh_only,
        |id| {
            if on_hosts {
                return Home::of_its_own(folder.join(format!("node-{id}")), Path::new(""));
            }
            let keys = absolute.join(id.to_string());
            Home {
                file: absolute.join(format!("node-{id}.toml")),
                paths: Paths::new(&absolute, &keys),
                folder: absolute.clone(),
                keys,
            }
        },
    )?;
    explain(folder, on_hosts, &nodes);
    Ok(())
}

/// Creates a cluster whose only node runs on this host, with its files in the absolute path `home`. Returns the configuration file.
pub(crate) fn create_first(
    cluster: &str,
    admin: &Path,
    home: &Path,
    host: &str,
    port: u16,
    relays: &Relays,
    is_iroh_only: bool,
) -> Result<PathBuf, Failure> {
    check_name(cluster)?;
    // Other nodes join over iroh, which needs an IP address.
    let mut names = vec![host.to_owned(), own_address(host)?.to_string()];
    names.dedup();
    let places = on_other_hosts(&[Host { id: 1, names }], port, relays)?;
    create_folder(admin)?;
    let home = |_| Home::of_its_own(home.to_owned(), home);
    write(cluster, admin, places, relays, is_iroh_only, home)?;
    Ok(home(1).file)
}

/// Resolves the value of `--listen`.
pub(crate) fn own_address(host: &str) -> Result<IpAddr, Failure> {
    let found = (host, 0).to_socket_addrs().into_iter().flatten();
    let best = found.map(|it| it.ip()).min_by_key(IpAddr::is_loopback);
    match best.filter(|_| is_host(host)) {
        None => Err(format!("--listen {host}: this is no name or IP address of a host").into()),
        // Debian maps the name of a host to 127.0.1.1.
        Some(ip) if ip.is_loopback() && host != "localhost" && host.parse::<IpAddr>().is_err() => Err(format!(
            "--listen {host}: the name stands for {ip} here, which other hosts cannot reach: use the IP address of this host"
        )
        .into()),
        Some(ip) => Ok(ip),
    }
}

fn check_name(cluster: &str) -> Result<(), Failure> {
    if (1..=MAX_CLUSTER_BYTES).contains(&cluster.len()) {
        return Ok(());
    }
    Err(format!(
        "the name of a cluster has 1 to {MAX_CLUSTER_BYTES} bytes, not {}",
        cluster.len()
    )
    .into())
}

/// Writes the files of the nodes, and those of the administrator to the folder `admin`.
fn write(
    cluster: &str,
    admin: &Path,
    places: Vec<Place>,
    relays: &Relays,
    is_iroh_only: bool,
    home: impl Fn(u64) -> Home,
) -> Result<Vec<(Place, EndpointId)>, Failure> {
    let authority = Authority::create(admin, cluster)?;
    let mut nodes = Vec::new();
    for place in places {
        let names = [&[format!("node-{}", place.id)], &place.names[..]].concat();
        let key = certificates::create(&home(place.id).keys, &names, &authority, NODE_VALIDITY)?;
        nodes.push((place, key));
    }
    let client = ["client".to_owned()];
    let client = certificates::create(&admin.join("client"), &client, &authority, CLIENT_VALIDITY)?;
    let (access, mut members) = (access(client, &nodes)?, members(&nodes));
    write_relays(admin, relays)?;
    // gRPC does not pass NAT.
    let (carry, raft_carry) = if is_iroh_only {
        members.iter_mut().for_each(|it| it.grpc.clear());
        ("iroh", "iroh")
    } else if relays.urls.is_empty() {
        ("grpc", "grpc")
    } else {
        ("both", "iroh")
    };
    for (place, _) in &nodes {
        let home = home(place.id);
        if home.folder == home.keys {
            for name in [authority::CERTIFICATE_FILE, authority::KEY_FILE] {
                write_private(
                    &home.folder.join(name),
                    &fs::read_to_string(admin.join(name))?,
                )?;
            }
        }
        create_folder(&home.folder.join("images"))?;
        write_private(&home.folder.join("peers.toml"), &access)?;
        write_relays(&home.folder, relays)?;
        let template = Template {
            id: place.id,
            cluster,
            listen: place.listen,
            paths: home.paths,
            relays,
            is_iroh_only,
            carry,
            raft_carry,
            election_timeout: Some(ELECTION_TIMEOUT),
            members: &members,
        };
        write_private(&home.file, &template.text()?)?;
    }
    // Written last, because this file shows that the cluster is complete.
    let urls = nodes
        .iter()
        .filter(|(place, _)| place.url != format!("https://{}", place.grpc));
    let urls: BTreeMap<_, _> = urls.map(|(it, _)| (it.id, it.url.clone())).collect();
    let public = nodes.iter().map(|(place, key)| Member {
        id: place.id,
        key: *key,
        iroh: place.iroh.unwrap_or(UNKNOWN),
        grpc: place.grpc,
    });
    Layout::write(admin, &public.collect::<Vec<_>>(), &urls)?;
    durable::sync(&admin.join("members"))?;
    Ok(nodes)
}

/// Locations of the files of a node.
struct Home {
    /// Folder with the authority, the roles and the images. Nodes on one machine share it.
    folder: PathBuf,
    /// Folder with the keys and the data.
    keys: PathBuf,
    /// Configuration file.
    file: PathBuf,
    paths: Paths,
}

impl Home {
    /// Returns a folder with all files of one node. The configuration file refers to the folder as `named`.
    fn of_its_own(folder: PathBuf, named: &Path) -> Self {
        Self {
            file: folder.join("node.toml"),
            keys: folder.clone(),
            folder,
            paths: Paths::new(named, named),
        }
    }
}

/// Addresses of a node.
struct Place {
    id: u64,
    /// Names and addresses in the certificate, in addition to `node-ID`.
    names: Vec<String>,
    /// Address for iroh, if an IP address is known.
    iroh: Option<SocketAddr>,
    url: String,
    /// Address for gRPC, or [`UNKNOWN`].
    grpc: SocketAddr,
    /// Addresses at which the node listens, for iroh, gRPC and metrics.
    listen: [SocketAddr; 3],
}

const UNKNOWN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

fn on_this_machine(nodes: u64) -> Result<Vec<Place>, Failure> {
    // Keep all listeners open until every port is chosen, so that the ports are different.
    let mut held = Vec::new();
    let mut places = Vec::new();
    for (id, (iroh, grpc)) in (1..).zip(free_addresses(nodes)?) {
        let page = reserve(Ipv4Addr::LOCALHOST, 0)?;
        places.push(Place {
            id,
            names: vec![grpc.ip().to_string()],
            iroh: Some(iroh),
            url: format!("https://{grpc}"),
            grpc,
            listen: [iroh, grpc, page.local_addr()?],
        });
        held.push(page);
    }
    Ok(places)
}

fn on_other_hosts(hosts: &[Host], port: u16, relays: &Relays) -> Result<Vec<Place>, Failure> {
    let Some(next) = port.checked_add(1).filter(|_| port > 0) else {
        return Err(format!("--port {port}: allowed are 1 to 65534").into());
    };
    let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
    let mut places = Vec::new();
    for host in hosts {
        let id = host.id;
        if !ids.insert(id) {
            return Err(format!("--host node-{id}: the node is listed twice; list all names of a host in one option, separated by commas").into());
        }
        // Hosts behind different NATs can have the same address.
        let may_repeat = !relays.urls.is_empty();
        if let Some(name) = host
            .names
            .iter()
            .find(|name| !names.insert(*name) && !may_repeat)
        {
            return Err(format!(
                "--host node-{id}={name}: another node has this address; use a host for each node"
            )
            .into());
        }
        let address = host
            .names
            .iter()
            .find_map(|name| name.parse::<IpAddr>().ok());
        let first = &host.names[0];
        if may_repeat && address.is_none() {
            return Err(format!(
                "--host node-{id}={first}: with --relay, add the IP address of the host, which may be private: --host node-{id}={first},ADDRESS"
            )
            .into());
        }
        let url = match first.parse::<IpAddr>() {
            Ok(address) => format!("https://{}", SocketAddr::new(address, port)),
            Err(_) => format!("https://{first}:{port}"),
        };
        let at = address.map(|address| SocketAddr::new(address, port));
        // A host may not know its public address, for example behind a NAT.
        let (all, local) = match address {
            Some(address) if address.is_loopback() => (address, address),
            Some(IpAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into()),
            _ => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into()),
        };
        places.push(Place {
            id,
            names: host.names.clone(),
            iroh: at,
            url,
            grpc: at.unwrap_or(UNKNOWN),
            listen: [(all, port), (all, port), (local, next)].map(SocketAddr::from),
        });
    }
    places.sort_by_key(|place| place.id);
    let of_family = |is_ipv6| {
        places
            .iter()
            .find(|it| it.iroh.is_some_and(|it| it.is_ipv6() == is_ipv6))
    };
    if let (Some(one), Some(other), true) =
        (of_family(false), of_family(true), relays.urls.is_empty())
    {
        return Err(format!("--host: node {} has an IPv4 address and node {} an IPv6 address, so they cannot reach each other: use one family for all nodes", one.id, other.id).into());
    }
    Ok(places)
}

type Nodes = [(Place, EndpointId)];

fn access(admin: EndpointId, nodes: &Nodes) -> Result<String, Failure> {
    let mut text = format!(
        "# Roles of the peers. Send SIGHUP to the nodes after a change.\n[peers.admin]\nkey = \"{admin}\"\nroles = [\"admin\"]\n"
    );
    for (Place { id, .. }, key) in nodes {
        write!(
            text,
            "\n[peers.node-{id}]\nkey = \"{key}\"\nroles = [\"node\"]\n"
        )?;
    }
    Ok(text)
}

fn members(nodes: &Nodes) -> Vec<MemberText> {
    let member = |(place, key): &(Place, EndpointId)| MemberText {
        id: place.id,
        key: key.to_string(),
        iroh: place.iroh.map(|it| it.to_string()).unwrap_or_default(),
        grpc: place.url.clone(),
    };
    nodes.iter().map(member).collect()
}

fn explain(folder: &Path, on_hosts: bool, nodes: &Nodes) {
    let (count, folder) = (nodes.len(), folder.display());
    say!("made {count} nodes in {folder}");
    if !on_hosts {
        for (node, _) in nodes {
            say!("  blixard node run {folder}/node-{}.toml", node.id);
        }
        say!(
            "then, once:\n  blixard node begin {folder}\nand at any time:\n  blixard node status {folder}"
        );
        return;
    }
    say!("copy each folder to its host, and run the node there:");
    for (
        Place {
            id, names, iroh, ..
        },
        _,
    ) in nodes
    {
        say!(
            "  {folder}/node-{id} to {}: cd node-{id} && blixard node run node.toml",
            names[0]
        );
        if iroh.is_none() {
            say!(
                "    without an IP address, this node is reached over gRPC only, and provides no images; to change this, use --host node-{id}={},ADDRESS",
                names[0]
            );
        }
    }
    say!(
        "then, once:\n  blixard node begin {folder}/admin\nand at any time:\n  blixard node status {folder}/admin\nKeep {folder}/admin in a safe place: it contains the keys of the administrator and of the authority. The folders of the nodes also contain the key of the authority."
    );
}

/// Election timeout of new clusters. A node without calls mostly sends heartbeats, of which there are three in this time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
