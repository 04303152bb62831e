//! Heartbeats between two members of the Raft transport, which opens a connection of its own.

use std::{io::Cursor, sync::Arc, time::Duration};

use blixard_raft_transport::{
    Ask, Engine, Member, MemberId, Network, OutgoingSnapshot, Peer, RaftMessage, ReceivedSnapshot,
    Transport, TransportConfig,
};
use blixard_rpc::{
    NetworkConfig, Result, Router,
    runner::Mode,
    serve,
    setup::Serving,
    transport::{
        grpc::{GrpcConnector, GrpcPeer, GrpcServer},
        iroh::{Endpoint, IrohConnector, IrohPeer},
    },
};
use bytes::Bytes;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    Outcome,
    driver::{Clock, Turn},
    messages::data,
    net::{
        Net,
        tls::{NAME, Secrets, client_key},
    },
};

/// The member that sends heartbeats.
pub(crate) struct Leader(Peer);

impl Leader {
    /// Connects to the follower with this ticket or URL.
    pub(crate) async fn connect(target: &str, network: NetworkConfig) -> Outcome<Self> {
        let follower = Member::new(FOLLOWER);
        let (mode, network, follower) = if target.starts_with("https:") {
            let connector = GrpcConnector::new().tls(Secrets::shared()?.client()?);
            (
                Mode::Grpc,
                Network::new().grpc(connector),
                follower
                    .grpc(target.parse::<GrpcPeer>()?)
                    .certificate_name(NAME),
            )
        } else {
            let endpoint = network.endpoint().secret_key(client_key()).bind().await?;
            let connector = IrohConnector::new(endpoint).network(network);
            (
                Mode::Iroh,
                Network::new().iroh(connector),
                follower.iroh(target.parse::<IrohPeer>()?),
            )
        };
        let transport = transport(LEADER, mode, network)?;
        transport.set_member(follower)?;
        let leader = Self(transport.peer(FOLLOWER).ok_or("the follower is a member")?);
        leader.beat().await?;
        Ok(leader)
    }

    /// Sends one heartbeat after the other, and returns their round trips in milliseconds.
    pub(crate) async fn measure(&self, every: Duration, time: Duration) -> Outcome<Vec<f64>> {
        let (began, mut every, mut times) = (Instant::now(), interval(every), Vec::new());
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while every.tick().await < began + time {
            times.push(self.beat().await?.as_secs_f64() * 1000.0);
        }
        Ok(times)
    }

    async fn beat(&self) -> Outcome<Duration> {
        let began = Instant::now();
        self.0
            .heartbeat(RaftMessage::new(1, data::item()), PATIENCE)
            .await?;
        Ok(began.elapsed())
    }
}

/// Adds a member that answers heartbeats as long as the returned transport exists.
pub(crate) fn follow(router: Router, endpoint: Endpoint) -> Result<(Router, Transport)> {
    let transport = transport(
        FOLLOWER,
        Mode::Iroh,
        Network::new().iroh(IrohConnector::new(endpoint)),
    )?;
    transport.set_member(Member::new(LEADER).iroh(client_key().public()))?;
    Ok((router.add(transport.server(Arc::new(Follower))), transport))
}

/// Starts a follower. Returns its URL or its ticket, and the values that keep it running.
pub(crate) async fn follower(over_grpc: bool) -> Outcome<(String, (Serving, Transport))> {
    let endpoint = NetworkConfig::default()
        .endpoint()
        .clear_ip_transports()
        .bind_addr(Net::LOOPBACK.bind())?
        .bind()
        .await?;
    let (router, transport) = follow(Router::new(), endpoint.clone())?;
    let tls = Secrets::shared()?.mutual_server()?;
    let server = serve(router)
        .endpoint(endpoint)
        .grpc_with(Net::LOOPBACK.bind(), |it| GrpcServer::new(it).tls(tls))
        .spawn()
        .await?;
    let url = server.grpc_url().filter(|_| over_grpc);
    Ok((url.unwrap_or_else(|| server.ticket()), (server, transport)))
}

/// Prepares turns that send one snapshot at the default rate, and time the heartbeats beside it.
pub(crate) async fn beside_snapshots(follower: Option<String>) -> Outcome<Turn> {
    let follower = follower.ok_or("the follower needs a process")?;
    let leader = Arc::new(Leader::connect(&follower, NetworkConfig::default()).await?);
    let content = Bytes::from(vec![7; usize::from(SNAPSHOT_MIB) << 20]);
    Ok(Box::new(move |_| {
        let (leader, peer) = (Arc::clone(&leader), leader.0.clone());
        let snapshot = OutgoingSnapshot {
            id: format!("{:?}", Instant::now()),
            term: 1,
            payload: Bytes::new(),
            total_bytes: content.len() as u64,
            source: Cursor::new(content.clone()),
        };
        Box::pin(async move {
            let (clock, mut times) = (Clock::start(), Vec::new());
            let upload = tokio::spawn(async move { peer.snapshot(snapshot).await });
            while !upload.is_finished() {
                times.push(leader.beat().await?);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            upload.await??;
            Ok(clock.stop(SNAPSHOT_MIB.into()).times(times))
        })
    }))
}

struct Follower;

impl Engine for Follower {
    async fn ask(&self, _: MemberId, _: Ask, request: RaftMessage) -> Result<RaftMessage> {
        Ok(request)
    }

    async fn snapshot(&self, _: MemberId, _: ReceivedSnapshot) -> Result<RaftMessage> {
        Ok(RaftMessage::default())
    }
}

fn transport(id: MemberId, mode: Mode, network: Network) -> Result<Transport> {
    let mut config = TransportConfig::new("far", id);
    (config.mode, config.election_timeout) = (mode, PATIENCE);
    Transport::new(config, network)
}

const SNAPSHOT_MIB: u16 = 200;

const LEADER: MemberId = 1;
const FOLLOWER: MemberId = 2;

/// Long enough for every late heartbeat to be measured.
const PATIENCE: Duration = Duration::from_secs(10);
