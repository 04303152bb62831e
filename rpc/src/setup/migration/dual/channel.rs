//! [`DualChannel`]: one channel over two transports.

use std::{fmt, mem::DropGuard, sync::Arc, time::Duration};

use super::{config::DualConfig, counts::DualStats, failover::Failover, state::ChannelState};
use crate::{
    call::{
        BoxFuture, Channel, Dispatch, Request, Response, Terminal,
        connection::{self, Destination},
        retry::send,
    },
    message::{Codec, MethodDescriptor, Result, ServiceDescriptor, SizeLimits},
    setup::migration::strategy::{Carry, Migration, MigrationStrategy, Prefer},
};

/// One channel over two transports. Calls use the preferred transport, and the other one while the preferred transport is away.
/// Prefer [`connect`](crate::connect) with [`or`](crate::setup::Connecting::or), unless you need a [`DualConfig`] or the statistics.
///
/// The [module documentation](crate::runner) describes when the channel switches, and when it returns.
///
/// A call continues over the other side only if this is safe: if it is certain that the first side did not process the call, or if the
/// method is idempotent. A request stream is then sent again from its beginning, for which up to 256 KiB of it are kept. Any
/// other call that is lost ends with `UNAVAILABLE`. The deadline of a call applies to all its attempts together.
///
/// The channel follows a service that a server has moved; see [`MigrationStrategy`]. A call is sent at most twice, unless the server moves
/// the service again between two attempts. The call then follows the service, in up to eight attempts.
///
/// Calls are encoded so that both sides can carry them: in postcard if both sides support it, and in protobuf otherwise.
///
/// While the channel is in use, it sends gRPC health checks to both sides, without credentials. Clones share the same channel.
///
/// ```
/// use blixard_rpc::{Channel, Memory, Router, runner::DualChannel};
///
/// # async fn example(iroh: Channel, grpc: Channel) {
/// let channel = DualChannel::new(iroh, grpc); // a pooled channel each, for any number of clients
/// println!("{} calls over iroh, {} over gRPC", channel.stats().iroh.calls, channel.stats().grpc.calls);
/// # }
/// ```
pub struct DualChannel<I: Dispatch = Channel, G: Dispatch = Channel> {
    shared: Arc<ChannelState<I, G>>,
    _monitor: Arc<MonitorGuard<I, G>>,
    restart_time: Duration,
    destination: Option<Destination>,
}

/// Stops the monitor task when the last clone of the channel is dropped. The sides are dropped with it.
type MonitorGuard<I, G> = DropGuard<Arc<ChannelState<I, G>>, fn(Arc<ChannelState<I, G>>)>;

impl<I: Dispatch, G: Dispatch> DualChannel<I, G> {
    /// Creates a channel that prefers `iroh`.
    pub fn new(iroh: I, grpc: G) -> Self {
        Self::with_config(iroh, grpc, DualConfig::default(), Migration::default())
    }

    /// Creates a channel with the given preference.
    pub fn preferring(prefer: Prefer, iroh: I, grpc: G) -> Self {
        let strategy = MigrationStrategy::new(Carry::Both(prefer));
        Self::with_config(iroh, grpc, DualConfig::default(), Migration::new(strategy))
    }

    /// Creates a channel that takes the preference for each service from `migration`, at the time of each call.
    pub fn with_config(iroh: I, grpc: G, config: DualConfig, migration: Migration) -> Self {
        let destination = iroh
            .terminal()
            .destination()
            .zip(grpc.terminal().destination())
            .map(|sides| {
                let both = Destination::default();
                sides.0.join(&both);
                sides.1.join(&both);
                both
            });
        let shared = ChannelState::new(iroh, grpc, config, migration);
        let monitor: MonitorGuard<I, G> = DropGuard::new(Arc::clone(&shared), |it| it.end());
        Self {
            shared,
            _monitor: Arc::new(monitor),
            restart_time: Duration::ZERO,
            destination,
        }
    }

    /// Lets calls that both sides refuse begin again for this time.
    pub(crate) fn waiting_for_restarts(mut self, restart_time: Duration) -> Self {
        self.restart_time = restart_time;
        self
    }

    /// Returns the statistics of the channel and of its two sides.
    #[must_use]
    pub fn stats(&self) -> DualStats {
        self.shared.stats()
    }

    /// Returns the migration that determines the preferred side. It can be changed at any time.
    #[must_use]
    pub fn migration(&self) -> &Migration {
        &self.shared.migration
    }

    /// Returns the side over iroh.
    #[must_use]
    pub fn iroh(&self) -> &I {
        &self.shared.iroh
    }

    /// Returns the side over gRPC.
    #[must_use]
    pub fn grpc(&self) -> &G {
        &self.shared.grpc
    }
}

impl<I: Dispatch, G: Dispatch> Dispatch for DualChannel<I, G> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let shared = &*self.shared;
        let route = shared.route(&request.method).await;
        let max_wait = if request.attempt.wait.take_over() {
            Duration::MAX
        } else {
            self.restart_time
        };
        let failover = Failover::new(shared, route, request.method.clone(), max_wait);
        send(failover, &shared.kept_bytes, request).await
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<I: Dispatch, G: Dispatch> Terminal for DualChannel<I, G> {
    fn size_limits(&self) -> SizeLimits {
        self.iroh()
            .terminal()
            .size_limits()
            .max(self.grpc().terminal().size_limits())
    }

    fn destination(&self) -> Option<Destination> {
        self.destination.clone()
    }

    fn channel_state(&self) -> connection::ChannelState {
        self.iroh()
            .terminal()
            .channel_state()
            .min(self.grpc().terminal().channel_state())
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let (iroh, grpc) = tokio::join!(
                self.iroh().terminal().close_channel(),
                self.grpc().terminal().close_channel()
            );
            iroh.and(grpc)
        })
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        // The request cannot be encoded again when it continues over the other side, so that its encoding must suit both sides.
        match self.shared.grpc.terminal().codec(service) {
            Codec::Protobuf => Codec::Protobuf,
            Codec::Postcard => self.shared.iroh.terminal().codec(service),
        }
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        let ChannelState { iroh, grpc, .. } = &*self.shared;
        iroh.terminal()
            .resolve(path)
            .or_else(|| grpc.terminal().resolve(path))
    }
}

impl<I: Dispatch, G: Dispatch> Clone for DualChannel<I, G> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            _monitor: Arc::clone(&self._monitor),
            restart_time: self.restart_time,
            destination: self.destination.clone(),
        }
    }
}

impl<I: Dispatch, G: Dispatch> fmt::Debug for DualChannel<I, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DualChannel")
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}
