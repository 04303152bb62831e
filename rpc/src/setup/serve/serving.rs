//! [`Serving`]: the handle of a running server.

#[cfg(any(feature = "grpc", feature = "monitor"))]
use std::net::SocketAddr;
use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

#[cfg(feature = "grpc")]
use super::grpc::ServedGrpc;
#[cfg(feature = "monitor")]
use super::monitor::{Monitor, Monitors};
use super::{gates::Gates, servers::Servers};
#[cfg(feature = "iroh")]
use super::{iroh::ServedIroh, own_calls::local_server};
use crate::{
    message::{Result, Status},
    platform::{Signals, is_simulated, spawn},
    server::peers::ConnectedPeers,
    setup::{
        connect::{Connecting, Group, Target, connect},
        migration::{MigrationStrategy, Mode},
    },
};
#[cfg(feature = "iroh")]
use crate::{
    setup::connect::LocalServer,
    transport::iroh::{Endpoint, EndpointId, IrohPeer},
};

/// Handle of a running server. Dropping the handle does not stop the server.
pub struct Serving {
    pub(crate) gates: Gates,
    #[cfg(feature = "iroh")]
    pub(super) iroh: Option<ServedIroh>,
    /// Makes the calls of this server.
    #[cfg(feature = "iroh")]
    local: Option<LocalServer>,
    #[cfg(feature = "grpc")]
    grpc: Option<ServedGrpc>,
    /// The monitors answer until the servers have stopped.
    #[cfg(feature = "monitor")]
    monitors: Arc<Monitors>,
    /// Cancelled to shut the server down.
    pub(super) stop: CancellationToken,
    /// Replaces the default grace period, if it is set before `stop` is cancelled.
    pub(super) grace: Arc<OnceLock<Duration>>,
    /// Owns the servers, and ends after their shutdown.
    task: JoinHandle<()>,
}

impl Serving {
    pub(super) fn new(
        gates: Gates,
        servers: Servers,
        stop: CancellationToken,
        default_grace: Duration,
    ) -> Self {
        let grace = Arc::new(OnceLock::new());
        #[cfg(feature = "iroh")]
        let iroh = servers.iroh.as_ref().map(|(served, _)| served.clone());
        #[cfg(feature = "monitor")]
        let monitors = Arc::<Monitors>::default();
        Self {
            #[cfg(feature = "iroh")]
            local: iroh
                .as_ref()
                .map(|iroh| local_server(iroh, &gates.router, &stop)),
            #[cfg(feature = "iroh")]
            iroh,
            #[cfg(feature = "grpc")]
            grpc: servers.grpc.as_ref().map(|(served, _)| served.clone()),
            #[cfg(feature = "monitor")]
            monitors: Arc::clone(&monitors),
            gates,
            stop: stop.clone(),
            grace: Arc::clone(&grace),
            task: spawn(async move {
                stop.cancelled().await;
                servers.shutdown(*grace.get_or_init(|| default_grace)).await;
                #[cfg(feature = "monitor")]
                monitors.shutdown().await;
            }),
        }
    }

    /// Returns the text with which clients [`connect`]: the public key, the current addresses and the relays of the server. For a server
    /// without iroh, it is the URL of gRPC, or else the target of the local socket. It is empty if the server has only byte streams.
    ///
    /// Unless the server has a rule, a ticket for iroh is the permission to call. Treat it like a password.
    #[must_use]
    pub fn ticket(&self) -> String {
        #[cfg(feature = "iroh")]
        if let Some(peer) = self.iroh_peer() {
            return peer.ticket();
        }
        #[cfg(feature = "grpc")]
        if let Some(url) = self
            .grpc_url()
            .or_else(|| self.local_target().map(str::to_owned))
        {
            return url;
        }
        String::new()
    }

    /// Gives the server another ticket with the same key, and returns it. The old ticket is refused from now on, also after a restart, and
    /// the connections that have used it are closed.
    ///
    /// A server with a key file stores the change beside that file, with the extension `.ticket`. Back up both files: the key file alone
    /// has the first ticket.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the server has a rule, admits everyone or has no iroh, or if the change cannot be stored. The ticket then stays the same.
    #[cfg(feature = "iroh")]
    pub fn replace_ticket(&self) -> Result<String> {
        Ok(self.replace_peer()?.ticket())
    }

    /// Returns the public key.
    ///
    /// # Panics
    /// Panics if the server serves only gRPC. A server with a gRPC address serves iroh only if it has a setting of iroh, such as `bind`.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.iroh.as_ref().expect(NO_IROH).key
    }

    /// Returns the iroh endpoint.
    ///
    /// # Panics
    /// Panics if the server serves no iroh, or runs in a simulation.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        let iroh = self.iroh.as_ref().expect(NO_IROH);
        iroh.endpoint()
            .expect("a simulated server has no endpoint; use its `ticket` or its `id`")
    }

    /// Returns the TCP address, if the server serves gRPC.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref()?.address
    }

    /// Returns the address of the first [monitor](super::Serve::monitor), if the server has one.
    #[cfg(feature = "monitor")]
    #[must_use]
    pub fn monitor_addr(&self) -> Option<SocketAddr> {
        self.monitors.first_address()
    }

    /// Returns the URL of gRPC, if the server serves it. Its host is `localhost` if the server listens on all addresses.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_url(&self) -> Option<String> {
        let grpc = self.grpc.as_ref()?;
        let address = grpc.address?;
        let scheme = if grpc.has_tls { "https" } else { "http" };
        Some(if address.ip().is_unspecified() {
            format!("{scheme}://localhost:{}", address.port())
        } else {
            format!("{scheme}://{address}")
        })
    }

    /// Returns the target of the first local socket: `local:`, followed by its full path. If that is too long for a socket, the path stays
    /// relative, as it was given.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn local_target(&self) -> Option<&str> {
        self.grpc.as_ref()?.local_target.as_deref()
    }

    /// Waits until the server has shut down on its own, after the end of its [`stdio`](super::Serve::stdio) or of its
    /// [streams](super::Serve::stream). Unlike [`until_signal`](Self::until_signal), this method leaves signals alone.
    #[cfg(feature = "grpc")]
    pub async fn until_closed(self) {
        self.stopped().await;
    }

    /// Returns the mode.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.gates.mode
    }

    /// Returns the address with which clients dial this server over iroh, if iroh is served. Its [`ticket`](IrohPeer::ticket) is the
    /// ticket of the server.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh_peer(&self) -> Option<IrohPeer> {
        self.iroh.as_ref().map(ServedIroh::peer)
    }

    /// Serves probes and metrics like [`Serve::monitor`](super::Serve::monitor), and returns the address.
    ///
    /// A started server cannot get a layer. For metrics, add `Measure::server(&metrics)` to its router before the start, and pass the same
    /// value to [`Monitor::metrics`].
    ///
    /// # Errors
    /// Fails if the address is malformed or in use.
    #[cfg(feature = "monitor")]
    pub fn monitor(&self, monitor: impl Into<Monitor>) -> Result<SocketAddr> {
        let services = self.gates.router.without_layers();
        let (address, serving) = monitor.into().bind(services, self.stop.clone())?;
        self.monitors.add(address, serving);
        Ok(address)
    }

    /// Moves services between the transports. No call is lost: calls in flight continue on their transport, and new calls are redirected.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the strategy names a service that does not exist or leaves a service without a transport, and
    /// `FAILED_PRECONDITION` if the server has no [`migration`](super::Serve::migration). The current strategy remains in effect then.
    pub fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        if !self.gates.is_enforced {
            return Err(Status::failed_precondition(
                "the server has no migration: start it with `.migration(Migration::default())`",
            ));
        }
        self.gates.apply(strategy)
    }

    /// Connects like [`connect`], but with the key and the sockets of this server.
    ///
    /// If the target is this server, calls stay in memory. They pass the layers of the router with the server's own key.
    pub fn connect(&self, target: impl Target) -> Connecting {
        let connecting = connect(target);
        #[cfg(feature = "iroh")]
        let connecting = connecting.through(self.local.clone());
        connecting
    }

    /// Connects like [`Group::connect`], but with the key and the sockets of this server, which may
    /// be a member itself.
    pub fn connect_group(&self, targets: impl IntoIterator<Item: Target>) -> Connecting<Group> {
        let connecting = Group::connect(targets);
        #[cfg(feature = "iroh")]
        let connecting = connecting.through(self.local.clone());
        connecting
    }

    /// Returns the connected peers.
    #[must_use]
    pub const fn peers(&self) -> &ConnectedPeers {
        &self.gates.peers
    }

    /// Serves until Ctrl-C or SIGTERM, and then shuts down. A second signal ends the wait for calls in flight. Also
    /// returns when a server on standard input and output, or on byte streams alone, has lost its clients.
    ///
    /// # Errors
    /// Fails if the handlers of the signals cannot be installed.
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).spawn().await?;
    /// std::fs::write("server.ticket", server.ticket())?;
    /// server.until_signal().await?; // returns after the shutdown
    /// # Ok(()) }
    /// ```
    pub async fn until_signal(self) -> Result<()> {
        if is_simulated() {
            // A simulated host has no signals.
            self.stopped().await;
            return Ok(());
        }
        self.until(Signals::new()?).await;
        Ok(())
    }

    /// Rejects new calls, waits for calls in flight within the [`grace`](super::Serve::grace) period, and closes all connections.
    ///
    /// The UDP port stays in use while channels of [`connect`](Self::connect) or clones of the endpoint exist.
    ///
    /// # Cancel safety
    /// The shutdown continues if the future is dropped.
    pub async fn shutdown(self) {
        self.stop.cancel();
        self.stopped().await;
    }

    #[cfg(feature = "iroh")]
    pub(super) fn replace_peer(&self) -> Result<IrohPeer> {
        let iroh = self.iroh.as_ref().ok_or_else(|| {
            Status::failed_precondition("only a server on iroh has a ticket with a secret")
        })?;
        iroh.server.replace_ticket()?;
        Ok(iroh.peer())
    }

    /// Waits for the end of a shutdown.
    async fn stopped(self) {
        // Fails only if the runtime ends.
        let _ = self.task.await;
    }

    pub(super) async fn until(self, mut signals: Signals) {
        self.stop.run_until_cancelled(signals.next()).await;
        select! {
            () = self.shutdown() => {}
            () = signals.next() => {}
        }
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving")
            .field("router", &self.gates.router)
            .field("mode", &self.gates.mode)
            .field("migration", &self.gates.migration)
            .finish_non_exhaustive()
    }
}

#[cfg(feature = "iroh")]
const NO_IROH: &str = "the server serves only gRPC; to serve iroh beside it, add `.bind(\"0.0.0.0:0\")` or `.key_file(..)` to `serve`, and remove `.without_iroh()`";
