//! A member of the cluster: its endpoint, its transport and its services.

use std::{fmt, net::SocketAddr, path::Path, time::Duration};

use blixard_node::{Failure, replica::Replica};
use blixard_raft_transport::{Member, Network, Transport, TransportConfig};
use blixard_rpc::{
    Router,
    middleware::{Authorize, Caller},
    runner::{Mode, ServiceRunner},
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcPeer, GrpcServer, ServerTls},
        iroh::{ALPN, Endpoint, IrohConnector, IrohServer, presets, transport_config},
    },
};
use blixard_services::node::{Components, Weight};
use tokio::net::TcpListener;

use blixard_node::{READY, layout::Layout, replica::api::NodeServer};

/// Binds the iroh endpoint of a member, with its own key and address.
///
/// # Errors
///
/// Returns an error if the key cannot be read or the address is in use.
pub async fn endpoint(layout: &Layout, id: u64) -> Result<Endpoint, Failure> {
    let address = layout.member(id)?.iroh;
    let endpoint = Endpoint::builder(presets::Minimal)
        .secret_key(layout.secret(id)?)
        .alpns(vec![ALPN.to_vec()])
        .clear_ip_transports()
        .bind_addr(address)?
        .transport_config(transport_config());
    let bound = endpoint.bind().await;
    bound.map_err(|error| taken(id, address, &error))
}

/// Returns the error for an address that cannot be bound.
fn taken(id: u64, address: SocketAddr, error: &dyn fmt::Display) -> Failure {
    format!("node {id} cannot listen at {address}; does it run already? {error:#}").into()
}

/// Creates the connectors to other members. The member identifies itself by its key over iroh and by its certificate
/// over gRPC.
///
/// # Errors
///
/// Returns an error if the certificate cannot be read.
pub fn network(layout: &Layout, id: u64, endpoint: &Endpoint) -> Result<Network, Failure> {
    let [authority, certificate, key] = layout.certificates(id)?;
    let tls = ClientTls::mutual(&authority, &certificate, &key)?;
    Ok(Network::new()
        .iroh(IrohConnector::new(endpoint.clone()))
        .grpc(GrpcConnector::new().tls(tls)))
}

/// Returns the TLS settings for serving gRPC. Clients must have a certificate as well.
///
/// # Errors
///
/// Returns an error if the certificate cannot be read.
pub fn server_tls(layout: &Layout, id: u64) -> Result<ServerTls, Failure> {
    let [authority, certificate, key] = layout.certificates(id)?;
    Ok(ServerTls::mutual(&certificate, &key, &authority)?)
}

/// Adds the members of the cluster to a transport, with their addresses.
///
/// # Errors
///
/// Returns an error if two members cannot be distinguished.
pub fn introduce(layout: &Layout, transport: &Transport) -> Result<(), Failure> {
    for member in &layout.members {
        let grpc: GrpcPeer = format!("https://{}", member.grpc).parse()?;
        // The certificates belong to the same keys as the iroh addresses.
        transport.set_member(Member::new(member.id).iroh(member.peer()).grpc(grpc))?;
    }
    Ok(())
}

/// Runs a node until the process exits.
///
/// # Errors
///
/// Returns an error if the files or ports cannot be opened.
pub async fn run(folder: &Path, id: u64) -> Result<(), Failure> {
    run_with(folder, id, ELECTION_TIMEOUT).await
}

/// Runs a node with another minimum election timeout, which all members must share.
///
/// # Errors
///
/// Returns an error if the files or ports cannot be opened.
pub async fn run_with(folder: &Path, id: u64, election_timeout: Duration) -> Result<(), Failure> {
    let layout = Layout::open(folder)?;
    let me = layout.member(id)?;

    let endpoint = endpoint(&layout, id).await?;
    let network = network(&layout, id, &endpoint)?;

    // The transport, with the members of the cluster.
    let mut config = TransportConfig::new(CLUSTER, id);
    config.election_timeout = election_timeout;
    config.snapshot.directory = layout.own(id).join("incoming");
    let transport = Transport::new(config, network)?;
    introduce(&layout, &transport)?;

    let addresses = layout.members.iter();
    let addresses = addresses.map(|it| (it.id, it.iroh.to_string())).collect();
    let replica = Replica::open(&transport, &layout.own(id), addresses).await?;

    let (components, cluster) = (Components::new(), replica.cluster());
    let condition = move || std::future::ready(cluster.condition());
    let raft = components.add("raft", Weight::Essential);
    let _watched = raft.watched(condition, LOOK);

    // Only the members and the client of the cluster may call.
    let (members, client) = (transport.members_only(), layout.client_secret()?.public());
    let rule = Authorize::new(move |caller: &Caller<'_>| match caller.peer().key() {
        Some(key) if key == client.as_bytes() => Ok(()),
        _ => members(caller),
    });

    // Both transports are always served. The mode of the Raft transport only selects how this node sends its own
    // messages.
    let router = Router::new()
        .add(components.server())
        .add(replica.raft_server())
        .add(NodeServer::new(replica))
        .layer(rule);
    let tls = server_tls(&layout, id)?;
    let listener = TcpListener::bind(me.grpc).await;
    let listener = listener.map_err(|error| taken(id, me.grpc, &error))?;
    let _running = ServiceRunner::new(router, Mode::Dual)
        .iroh(endpoint, IrohServer::new)
        .grpc(listener, |router| GrpcServer::new(router).tls(tls))
        .start()?;
    println!("{READY}");
    std::future::pending().await
}

const CLUSTER: &str = "example";
/// Interval between reports of the engine's condition.
const LOOK: Duration = Duration::from_millis(200);
/// Minimum election timeout. The maximum is twice as long. A vote is written to disk before it is granted, so the
/// timeout must be longer than a disk write.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(150);
/// Minimum election timeout for nodes that share their processors with other work, as in tests.
pub const LONG_ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
