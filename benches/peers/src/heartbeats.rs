//! Heartbeats between two members of the Raft transport, which opens a connection of its own.

use std::{sync::Arc, time::Duration};

use blixard_raft_transport::{
    Ask, Engine, Member, MemberId, Network, Peer, RaftMessage, Transport, TransportConfig,
};
use blixard_rpc::{
    NetworkConfig, Result, Router,
    runner::Mode,
    transport::iroh::{Endpoint, IrohConnector, IrohPeer, SecretKey},
};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{Outcome, data};

/// The member that sends heartbeats.
pub(crate) struct Leader(Peer);

impl Leader {
    /// Connects to the follower with this ticket.
    pub(crate) async fn connect(ticket: &str, network: NetworkConfig) -> Outcome<Self> {
        let endpoint = network.endpoint().secret_key(leader_key()).bind().await?;
        let transport = transport(LEADER, IrohConnector::new(endpoint).network(network))?;
        transport.set_member(Member::new(FOLLOWER).iroh(ticket.parse::<IrohPeer>()?))?;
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
    let transport = transport(FOLLOWER, IrohConnector::new(endpoint))?;
    transport.set_member(Member::new(LEADER).iroh(leader_key().public()))?;
    Ok((router.add(transport.server(Arc::new(Follower))), transport))
}

struct Follower;

impl Engine for Follower {
    async fn ask(&self, _: MemberId, _: Ask, request: RaftMessage) -> Result<RaftMessage> {
        Ok(request)
    }
}

fn transport(id: MemberId, connector: IrohConnector) -> Result<Transport> {
    let mut config = TransportConfig::new("far", id);
    (config.mode, config.election_timeout) = (Mode::Iroh, PATIENCE);
    Transport::new(config, Network::new().iroh(connector))
}

fn leader_key() -> SecretKey {
    SecretKey::from_bytes(&[1; 32])
}

const LEADER: MemberId = 1;
const FOLLOWER: MemberId = 2;

/// Long enough for every late heartbeat to be measured.
const PATIENCE: Duration = Duration::from_secs(10);
