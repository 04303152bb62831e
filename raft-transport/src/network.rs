//! [`Network`]: the transports that connect to members; and `Link`, the channels to one member for one purpose.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

#[cfg(all(feature = "iroh", feature = "grpc"))]
use blixard_rpc::runner::{Carry, DualChannel, DualConfig, Migration, MigrationStrategy, Prefer};
#[cfg(feature = "grpc")]
use blixard_rpc::transport::grpc::{GrpcConnector, GrpcPeer};
#[cfg(feature = "iroh")]
use blixard_rpc::transport::iroh::{IrohConnector, IrohPeer};
use blixard_rpc::{
    Backoff, Channel, Result, Status,
    runner::{Mode, Transport},
};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use blixard_rpc::{Connect, Pool, PoolConfig};

use crate::{class::Purpose, member::Member};

/// Connects to members over iroh, over gRPC, over both, or through custom channels.
///
/// Each member has two connections per transport: one for snapshots, and one for all other calls.
#[derive(Clone, Default)]
pub struct Network {
    #[cfg(feature = "iroh")]
    iroh: Option<Arc<dyn Fn(PoolConfig) -> Links<IrohPeer> + Send + Sync>>,
    #[cfg(feature = "grpc")]
    grpc: Option<GrpcConnector>,
    #[cfg(all(feature = "iroh", feature = "grpc"))]
    dual: DualConfig,
    custom: Option<Custom>,
}

type Custom = Arc<dyn Fn(&Member, Purpose) -> Channel + Send + Sync>;

impl Network {
    /// Creates a network without a transport.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Connects over iroh in the modes [`Iroh`](Mode::Iroh) and [`Dual`](Mode::Dual).
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh(mut self, connector: IrohConnector) -> Self {
        self.iroh = Some(Arc::new(move |config| pool(&connector, config)));
        self
    }

    /// Creates the network of a member on a simulated host, for all modes. Call it again after the host has crashed.
    ///
    /// Over iroh, the member has the key of the host. A simulation has no TLS, so gRPC needs [`insecure`](crate::TransportConfig::insecure).
    #[cfg(all(feature = "testing", feature = "iroh"))]
    #[must_use]
    pub fn simulated(host: &blixard_rpc::testing::Host) -> Self {
        let connector = host.iroh_connector();
        Self {
            iroh: Some(Arc::new(move |config| pool(&connector, config))),
            #[cfg(feature = "grpc")]
            grpc: Some(GrpcConnector::new().without_proxy()),
            ..Self::default()
        }
    }

    /// Connects over gRPC in the modes [`Grpc`](Mode::Grpc) and [`Dual`](Mode::Dual).
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc(mut self, connector: GrpcConnector) -> Self {
        self.grpc = Some(connector);
        self
    }

    /// Sets when the mode [`Dual`](Mode::Dual) fails over to gRPC, and when it returns to iroh.
    #[cfg(all(feature = "iroh", feature = "grpc"))]
    #[must_use]
    pub fn dual(mut self, config: DualConfig) -> Self {
        self.dual = config;
        self
    }

    /// Uses the channels that `channel` returns instead, in every mode. For tests and for other transports.
    #[must_use]
    pub fn custom(
        mut self,
        channel: impl Fn(&Member, Purpose) -> Channel + Send + Sync + 'static,
    ) -> Self {
        self.custom = Some(Arc::new(channel));
        self
    }

    /// Returns the reason if the last attempt to connect to the member over gRPC reached a server, and one of the two sides refused the
    /// certificate or the key of the other. An operator must correct the cause.
    #[must_use]
    #[cfg_attr(
        not(feature = "grpc"),
        allow(clippy::unused_self, reason = "only gRPC has certificates")
    )]
    pub fn refusal(&self, member: &Member) -> Option<String> {
        #[cfg(feature = "grpc")]
        let refusal = (|| self.grpc.as_ref()?.refusal(&member.grpc_peer()?))();
        #[cfg(not(feature = "grpc"))]
        let refusal = {
            let _ = member;
            None
        };
        refusal
    }

    /// Checks that the network can serve `mode`.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the network lacks a transport that the mode requires.
    pub(crate) fn check(&self, mode: Mode) -> Result<()> {
        for transport in Transport::ALL {
            if mode.serves(transport) && !self.has(transport) {
                return Err(Status::invalid_argument(format!(
                    "mode = {:?} requires {transport}, which the network does not have: call `Network::{}(..)`",
                    mode.name(),
                    transport.name()
                )));
            }
        }
        Ok(())
    }

    fn has(&self, transport: Transport) -> bool {
        self.custom.is_some()
            || match transport {
                #[cfg(feature = "iroh")]
                Transport::Iroh => self.iroh.is_some(),
                #[cfg(feature = "grpc")]
                Transport::Grpc => self.grpc.is_some(),
                #[cfg(not(all(feature = "iroh", feature = "grpc")))]
                _ => false,
            }
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has: Vec<&str> = Transport::ALL
            .into_iter()
            .filter(|transport| self.has(*transport))
            .map(Transport::name)
            .collect();
        f.debug_tuple("Network").field(&has).finish()
    }
}

/// Connection pools of a network: one per transport and purpose.
pub(crate) struct Pools {
    network: Network,
    #[cfg(feature = "iroh")]
    iroh: Option<[Links<IrohPeer>; 2]>,
    #[cfg(feature = "grpc")]
    grpc: Option<[Links<GrpcPeer>; 2]>,
}

impl Pools {
    pub(crate) fn new(network: Network, redial: Backoff) -> Self {
        #[cfg(any(feature = "iroh", feature = "grpc"))]
        let config = pool_config(redial);
        #[cfg(not(any(feature = "iroh", feature = "grpc")))]
        let _ = redial;
        Self {
            #[cfg(feature = "iroh")]
            iroh: network
                .iroh
                .as_ref()
                .map(|pool| Purpose::ALL.map(|_| pool(config))),
            #[cfg(feature = "grpc")]
            grpc: network
                .grpc
                .as_ref()
                .map(|connector| Purpose::ALL.map(|_| pool(connector, config))),
            network,
        }
    }

    pub(crate) const fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) fn link(&self, member: &Member, purpose: Purpose) -> Link {
        #[cfg(feature = "iroh")]
        let iroh = self
            .iroh
            .as_ref()
            .and_then(|it| member.iroh.clone().map(&it[purpose.index()]));
        #[cfg(feature = "grpc")]
        let grpc = self
            .grpc
            .as_ref()
            .and_then(|it| member.grpc_peer().map(&it[purpose.index()]));
        let custom = self.network.custom.as_ref();
        Link {
            member: member.id,
            closed_connections: AtomicU64::new(0),
            custom: custom.map(|channel| channel(member, purpose)),
            #[cfg(all(feature = "iroh", feature = "grpc"))]
            dual: iroh.as_ref().zip(grpc.as_ref()).map(|(iroh, grpc)| {
                let strategy = MigrationStrategy::new(Carry::Both(Prefer::Iroh));
                DualChannel::with_config(
                    iroh.channel.clone(),
                    grpc.channel.clone(),
                    self.network.dual,
                    Migration::new(strategy),
                )
            }),
            #[cfg(feature = "iroh")]
            iroh,
            #[cfg(feature = "grpc")]
            grpc,
        }
    }
}

/// Creates a pool without retries. Engines repeat their requests themselves, and must learn quickly that a member is unreachable.
#[cfg(any(feature = "iroh", feature = "grpc"))]
fn pool<C: Connect + Clone>(connector: &C, config: PoolConfig) -> Links<C::Peer> {
    let pool = Pool::with_config(connector.clone(), config).without_retries();
    Box::new(move |peer| {
        let (pool, channel) = (pool.clone(), pool.channel(peer));
        PooledLink {
            channel: Channel::new(channel.clone()),
            redial: Box::new(move |is_dead| {
                if is_dead || !channel.is_connected() {
                    pool.disconnect(channel.peer());
                }
            }),
        }
    })
}

/// A pool, as a function that returns its link to a peer.
#[cfg(any(feature = "iroh", feature = "grpc"))]
type Links<P> = Box<dyn Fn(P) -> PooledLink + Send + Sync>;

#[cfg(any(feature = "iroh", feature = "grpc"))]
fn pool_config(redial: Backoff) -> PoolConfig {
    PoolConfig {
        backoff: redial,
        // A silent member is still a member.
        idle_timeout: std::time::Duration::MAX,
        ..PoolConfig::default()
    }
}

/// Channels to one member for one purpose. The first call opens the connection.
pub(crate) struct Link {
    member: u64,
    /// Number of times that connections of this link were closed as dead.
    closed_connections: AtomicU64,
    custom: Option<Channel>,
    #[cfg(feature = "iroh")]
    iroh: Option<PooledLink>,
    #[cfg(feature = "grpc")]
    grpc: Option<PooledLink>,
    #[cfg(all(feature = "iroh", feature = "grpc"))]
    dual: Option<DualChannel>,
}

#[cfg(any(feature = "iroh", feature = "grpc"))]
struct PooledLink {
    channel: Channel,
    /// Ends a running back-off, so that the next call connects immediately. With `true`, also closes an open connection.
    redial: Box<dyn Fn(bool) + Send + Sync>,
}

impl Link {
    /// Returns the channel for calls in `mode`. In [`Mode::Dual`], a member with a single address is reached over that transport only.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` if the member has no address for the mode.
    pub(crate) fn channel(&self, mode: Mode) -> Result<Channel> {
        if let Some(custom) = &self.custom {
            return Ok(custom.clone());
        }
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        if let (Mode::Dual, Some(dual)) = (mode, &self.dual) {
            return Ok(Channel::new(dual.clone()));
        }
        #[cfg(feature = "iroh")]
        if let (true, Some(iroh)) = (mode.serves(Transport::Iroh), &self.iroh) {
            return Ok(iroh.channel.clone());
        }
        #[cfg(feature = "grpc")]
        if let (true, Some(grpc)) = (mode.serves(Transport::Grpc), &self.grpc) {
            return Ok(grpc.channel.clone());
        }
        Err(Status::unavailable(format!(
            "member {} has no address for mode = {:?}",
            self.member,
            mode.name()
        ))
        .with_not_accepted())
    }

    /// Returns the transport that carries new calls, if known.
    pub(crate) fn route(&self, mode: Mode) -> Option<Transport> {
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        if let (Mode::Dual, Some(dual)) = (mode, &self.dual) {
            return dual.stats().route;
        }
        match mode {
            Mode::Iroh => Some(Transport::Iroh),
            Mode::Grpc => Some(Transport::Grpc),
            Mode::Dual => None,
        }
    }

    /// Ends running back-offs, because the member has shown that it is running. Also closes open connections if they `are_dead`.
    pub(crate) fn redial(&self, are_dead: bool) {
        #[cfg(feature = "iroh")]
        if let Some(iroh) = &self.iroh {
            (iroh.redial)(are_dead);
        }
        #[cfg(feature = "grpc")]
        if let Some(grpc) = &self.grpc {
            (grpc.redial)(are_dead);
        }
        #[cfg(not(any(feature = "iroh", feature = "grpc")))]
        let _ = are_dead;
    }

    /// Ends the streams to a member, and closes each connection that none of the `others` uses.
    #[cfg_attr(
        not(any(feature = "iroh", feature = "grpc")),
        allow(unused_variables, reason = "custom channels are not closed")
    )]
    pub(crate) fn release<'a>(
        &self,
        member: &Member,
        others: impl Iterator<Item = &'a Member> + Clone,
    ) {
        #[cfg(feature = "iroh")]
        if let Some(iroh) = &self.iroh
            && others.clone().all(|it| it.iroh != member.iroh)
        {
            (iroh.redial)(true);
        }
        #[cfg(feature = "grpc")]
        if let Some(grpc) = &self.grpc
            && others
                .clone()
                .all(|it| it.grpc_peer() != member.grpc_peer())
        {
            (grpc.redial)(true);
        }
        self.end_streams();
    }

    /// Makes the open streams of this link end.
    pub(crate) fn end_streams(&self) {
        self.closed_connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many times connections were closed as dead. If the number has grown since a stream was opened, the stream is on a dead
    /// connection.
    pub(crate) fn closed_connections(&self) -> u64 {
        self.closed_connections.load(Ordering::Relaxed)
    }
}

#[cfg(any(feature = "iroh", feature = "grpc"))]
#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Mutex, time::Duration};

    use blixard_rpc::{Connect, Context};
    use blixard_services::raft::{Raft as _, RaftClient, RaftRequest};
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::TransportConfig;

    /// Connector whose attempts always fail, and that records the time of each attempt.
    #[derive(Clone, Default)]
    struct Dead(Arc<Mutex<Vec<Instant>>>);

    impl Connect for Dead {
        type Peer = ();
        type Connection = Channel;

        async fn connect(&self, (): &()) -> Result<Channel> {
            self.0.lock().unwrap().push(Instant::now());
            Err(Status::unavailable("the member is not running"))
        }

        async fn closed(_: &Channel) -> Status {
            pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_member_is_dialled_once_a_second_at_most() {
        let dead = Dead::default();
        let redial = TransportConfig::new("orders", 1).redial;
        let pool = Pool::with_config(dead.clone(), pool_config(redial));
        let client = RaftClient::new(Channel::new(pool.channel(())));
        let end = Instant::now() + Duration::from_secs(60);
        while Instant::now() < end {
            let request = RaftRequest::default();
            let refused = client.vote(&Context::background(), request).await;
            assert!(!refused.unwrap_err().was_accepted());
            sleep(Duration::from_millis(10)).await;
        }
        let dials = dead.0.lock().unwrap();
        let apart: Vec<Duration> = dials.windows(2).map(|two| two[1] - two[0]).collect();
        assert!(apart.len() >= 25, "{apart:?}");
        let second = Duration::from_secs(1);
        assert!(apart.iter().all(|it| *it >= second), "{apart:?}");
    }
}
