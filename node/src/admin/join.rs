//! Joins a cluster with a token: creates the keys, gets a certificate, and writes the files of a node or a client.

use std::{
    ffi::OsString,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::{
    CallOptions, Channel, Code, Connect as _, Context, NetworkConfig, Status,
    internal::small_file,
    transport::{
        grpc::key_link,
        iroh::{IrohConnector, SecretKey},
    },
};
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient, JoinResponse, NewPeer};
use rcgen::{KeyPair, PublicKeyData as _};

use super::{
    files,
    init::{PORT, own_address},
};
use crate::{
    Failure,
    certificates::authority::{CERTIFICATE_FILE, KEY_FILE},
    cluster::{
        enter,
        host::JOINS_AS_NODE,
        token::{Token, hex},
    },
    durable::{self, create_folder, write_private},
    layout::reserve,
    output::say,
};

/// Joins the cluster that has created the token, and writes the files of the new node or client to `folder`. If an attempt was interrupted,
/// the next one continues with the same keys, until the token expires.
///
/// `token` is the token itself, `@FILE`, or `-` for standard input.
///
/// `listen` is the host name or IP address of a new node. By default, this is the address with which this machine reaches the cluster.
/// `port` is its UDP port for iroh and its TCP port for gRPC, and metrics use the next port.
///
/// # Errors
///
/// Returns an error if the token is not valid, if no member can be reached, or if the folder is in use.
pub async fn join(
    token: &str,
    folder: &Path,
    listen: Option<&str>,
    port: Option<u16>,
) -> Result<(), Failure> {
    let (cluster, node) = enrol(token, folder, listen, port, false).await?;
    let folder = folder.canonicalize()?;
    match node {
        Some((id, file)) => say!(
            "joined the cluster {cluster:?} as node {id}; to start it and make it a member:\n  blixard node run {}",
            file.display()
        ),
        None => say!(
            "joined the cluster {cluster:?}; at any time:\n  blixard node status {}",
            folder.display()
        ),
    }
    Ok(())
}

/// Joins like [`join`]. Returns the name of the cluster, and for a node its id and its configuration file.
/// With `needs_node`, the cluster refuses the token of a client, which stays unused.
pub(crate) async fn enrol(
    token: &str,
    folder: &Path,
    listen: Option<&str>,
    port: Option<u16>,
    needs_node: bool,
) -> Result<(String, Option<(u64, PathBuf)>), Failure> {
    let (token, relays) = Token::with_relays_from(token)?;
    let network = relays.network()?;
    create_folder(folder)?;
    let folder = folder.canonicalize()?;
    let keys = Keys::open(&folder)?;
    let place = Place::choose(&token, listen, port)?;
    let mut peer = NewPeer {
        key: keys.secret.public().to_string(),
        certificate_key: keys.certificate_key.subject_public_key_info().into(),
        key_link: keys.link(),
        host: place.host.clone(),
        iroh: place.iroh.to_string(),
        grpc: place.url(),
    };
    // Only the cluster knows whether the token is for a node. It refuses a node without addresses,
    // and does not use up the token then.
    let is_hidden = relays.urls.is_empty()
        && listen.is_none()
        && is_private(place.iroh.ip())
        && token
            .members
            .iter()
            .all(|it| !is_private(it.1.ip()) && !it.1.ip().is_loopback());
    // A client listens on no port, so it does not need free ones.
    if is_hidden || place.listen.is_err() {
        (peer.iroh, peer.grpc) = Default::default();
    }
    let admitted = match ask(&token, &network, &token.secret, &peer, needs_node).await? {
        Err(refused) if place.listen.is_err() && refused.code() == Code::InvalidArgument => {
            place.listen?;
            return Err(refused.into());
        }
        Err(refused) if is_hidden && refused.code() == Code::InvalidArgument => {
            return Err(format!(
                "this host is behind NAT, where the members cannot reach its address {}: give the cluster a relay (see NETWORKS.md) and use a new token, or forward the port and name the address that reaches it with --listen",
                place.iroh.ip()
            )
            .into());
        }
        // This peer may have used the token and lost the response. Its own key proves that.
        Err(used) if used.code() == Code::AlreadyExists => {
            ask(&token, &network, &keys.secret, &peer, needs_node)
                .await
                .unwrap_or(Err(used))?
        }
        answer => answer?,
    };
    write_private(&keys.folder.join("certificate.pem"), &admitted.certificate)?;
    write_private(&folder.join(CERTIFICATE_FILE), &admitted.authority)?;
    files::write_relays(&folder, &relays)?;
    let Some(id) = admitted.id else {
        files::write_members(&folder, &admitted.members)?;
        durable::rename(&keys.folder, &folder.join("client"))?;
        return Ok((admitted.cluster, None));
    };
    let own = folder.join(id.to_string());
    let authority_key = admitted.node.as_ref().map(|it| it.authority_key.as_str());
    write_private(&folder.join(KEY_FILE), authority_key.unwrap_or_default())?;
    let node = files::NewNode {
        key: peer.key,
        iroh: place.iroh,
        url: place.url(),
        listen: place.listen?,
    };
    let file = files::write_node(&folder, &own, &admitted, &node)?;
    enter::prepare(&keys.folder.join("data"))?;
    durable::rename(&keys.folder, &own)?;
    Ok((admitted.cluster, Some((id, file))))
}

/// Asks the members in the token, one after another, to admit the peer. Connects with the key
/// `secret`, and returns the first final answer.
async fn ask(
    token: &Token,
    network: &NetworkConfig,
    secret: &SecretKey,
    peer: &NewPeer,
    needs_node: bool,
) -> Result<Result<JoinResponse, Status>, Failure> {
    let endpoint = network.endpoint().secret_key(secret.clone()).bind().await?;
    let connector = IrohConnector::new(endpoint.clone()).network(network.clone());
    let mut problems = String::new();
    let mut admitted = None;
    let mut members = token.peers().zip(&token.members).peekable();
    while let Some((member, (_, address))) = members.next() {
        let is_last = members.peek().is_none();
        let asked = async {
            // Only the last member is worth waiting for the end of an outage.
            let channel = Channel::new(match is_last {
                true => connector.connect(&member).await?,
                false => connector.dial(member).await?,
            });
            let cx = Context::with_deadline(DEADLINE);
            let options = if needs_node {
                CallOptions::new().metadata(JOINS_AS_NODE, "yes")
            } else {
                CallOptions::new()
            };
            ClusterAdminClient::new(channel)
                .with(options)
                .join(&cx, peer.clone())
                .await
        };
        let mut asked = std::pin::pin!(asked);
        let answer = match tokio::time::timeout(QUIET_TIME, &mut asked).await {
            Ok(answer) => answer,
            Err(_) => {
                eprintln!(
                    "waiting for the member at {address}; check that its node runs, and that UDP reaches that port"
                );
                asked.await
            }
        };
        match answer {
            Err(status) if may_differ(&status) => {
                problems += &format!("\n  {address}: {status}");
                if status.code() == Code::PermissionDenied {
                    problems +=
                        " (a token has no role after it was revoked or its issuer was removed)";
                }
            }
            answer => {
                admitted = Some(answer);
                break;
            }
        }
    }
    endpoint.close().await;
    match admitted {
        Some(answer) => Ok(answer),
        None => Err(format!("no member of the cluster has accepted the token:{problems}").into()),
    }
}

/// Returns whether another member may give another answer. A member that was removed, or that has not received the newest changes, does not
/// know the token.
fn may_differ(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::PermissionDenied | Code::Unimplemented
    )
}

/// Returns whether a folder contains at most the files of an interrupted attempt to join, and those of a new file system.
pub(crate) fn is_unused(folder: &Path) -> io::Result<bool> {
    let is_harmless = |name: OsString| {
        ["joining", "joining.tmp", "lost+found"]
            .iter()
            .any(|it| name == *it)
    };
    Ok(fs::read_dir(folder)?
        .flatten()
        .all(|it| is_harmless(it.file_name())))
}

/// Keys of the new peer, in a folder that is renamed after the peer was admitted.
struct Keys {
    folder: PathBuf,
    secret: SecretKey,
    certificate_key: KeyPair,
}

impl Keys {
    /// Opens the keys of an interrupted attempt, or creates keys in an empty folder.
    fn open(parent: &Path) -> Result<Self, Failure> {
        let folder = parent.join("joining");
        if !folder.exists() {
            if !is_unused(parent)? {
                let parent = parent.display();
                return Err(format!(
                    "{parent} is not empty: if you have joined with this folder before, go on using it; otherwise choose a new folder"
                )
                .into());
            }
            // The folder appears with both keys or not at all.
            let draft = parent.join("joining.tmp");
            create_folder(&draft)?;
            let secret = SecretKey::generate();
            write_private(&draft.join("secret"), &hex(&secret.to_bytes()))?;
            // Some gRPC clients support no Ed25519 certificates.
            write_private(
                &draft.join("key.pem"),
                &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem(),
            )?;
            durable::rename(&draft, &folder)?;
        }
        let read = |name: &str| {
            let path = folder.join(name);
            small_file::read_to_string(&path)
                .map_err(|error| format!("{}: {error}", path.display()))
        };
        Ok(Self {
            secret: read("secret")?.parse()?,
            certificate_key: KeyPair::from_pem(&read("key.pem")?)?,
            folder,
        })
    }

    /// Returns the name by which the certificate proves the Ed25519 key.
    fn link(&self) -> String {
        let certificate_key = self.certificate_key.subject_public_key_info();
        let sign = |message: &[u8]| self.secret.sign(message).to_bytes();
        key_link(self.secret.public().as_bytes(), &certificate_key, sign)
    }
}

/// Addresses of a new node.
struct Place {
    host: String,
    iroh: SocketAddr,
    grpc: SocketAddr,
    /// Addresses at which the node listens, for iroh, gRPC and metrics, or the reason why it cannot.
    listen: Result<[SocketAddr; 3], String>,
}

impl Place {
    /// Chooses the addresses. On the loopback interface, where other nodes may run, any free ports are used.
    fn choose(token: &Token, listen: Option<&str>, port: Option<u16>) -> Result<Self, Failure> {
        let routed = || token.members.first().and_then(|it| route(it.1).ok());
        let ip = match listen {
            Some(host) => own_address(host)?,
            None => routed()
                .ok_or("the address of this machine is not known: set it with --listen HOST")?
                .ip(),
        };
        let (all, port) = match ip {
            ip if ip.is_loopback() => (ip, port.unwrap_or_default()),
            // A host may not know its public address, for example behind a NAT.
            IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED.into(), port.unwrap_or(PORT)),
            IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED.into(), port.unwrap_or(PORT)),
        };
        let bound = || -> io::Result<_> {
            // All sockets are open until the ports are chosen, so that the ports are different.
            let (udp, tcp) = (UdpSocket::bind((all, port))?, reserve(all, port)?);
            let metrics = if port == 0 { 0 } else { port.saturating_add(1) };
            let page = reserve(Ipv4Addr::LOCALHOST, metrics)?;
            Ok([udp.local_addr()?, tcp.local_addr()?, page.local_addr()?])
        };
        let listen_at = bound().map_err(|error| {
            format!("port {port} cannot be used, choose another one with --port: {error}")
        });
        let ports = listen_at
            .as_ref()
            .map_or([port; 3], |all| all.map(|it| it.port()));
        Ok(Self {
            host: listen.map_or_else(|| ip.to_string(), str::to_owned),
            iroh: SocketAddr::new(ip, ports[0]),
            grpc: SocketAddr::new(ip, ports[1]),
            listen: listen_at,
        })
    }

    fn url(&self) -> String {
        match self.host.parse() {
            Ok(IpAddr::V6(ip)) => format!("https://[{ip}]:{}", self.grpc.port()),
            _ => format!("https://{}:{}", self.host, self.grpc.port()),
        }
    }
}

/// Returns the address of this machine on the way to a member. Nothing is sent.
fn route(member: SocketAddr) -> io::Result<SocketAddr> {
    let any: IpAddr = match member {
        SocketAddr::V4(_) => [0; 4].into(),
        SocketAddr::V6(_) => [0; 16].into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(member)?;
    socket.local_addr()
}

/// Returns whether the address is one of those that networks behind NAT use (RFC 1918 and RFC 6598).
const fn is_private(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]))
}

/// Time after which the user learns that a member has not answered yet.
const QUIET_TIME: Duration = Duration::from_secs(3);
const DEADLINE: Duration = Duration::from_secs(30);
