//! [`Serving`]: the handle of a running server.

#[cfg(any(feature = "grpc", feature = "monitor"))]
use std::net::SocketAddr;

use super::client::{Connecting, Group, Target, connect};
#[cfg(feature = "iroh")]
use super::{client::LocalServer, own_calls::local_server};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, EndpointId};
use crate::{
    peers::ConnectedPeers,
    platform::Signals,
    runner::{MigrationStrategy, Running},
    status::{Result, Status},
};

/// Handle of a running server. Dropping the handle does not stop the server.
#[derive(Debug)]
pub struct Serving {
    pub(super) running: Running,
    #[cfg(feature = "iroh")]
    pub(super) local: Option<LocalServer>,
    #[cfg(feature = "monitor")]
    pub(super) monitor: Option<SocketAddr>,
}

impl Serving {
    pub(super) fn new(running: Running) -> Self {
        Self {
            #[cfg(feature = "iroh")]
            local: local_server(&running),
            running,
            #[cfg(feature = "monitor")]
            monitor: None,
        }
    }

    /// Returns the text with which clients [`connect`]: the public key, the current addresses and the relays of the server. For a server
    /// without iroh, it is the URL of gRPC, or else the target of the local socket. It is empty if the server has only byte streams.
    ///
    /// Unless the server has a rule, a ticket for iroh is the permission to call. Treat it like a password.
    #[must_use]
    pub fn ticket(&self) -> String {
        #[cfg(feature = "iroh")]
        if let Some(peer) = self.running.iroh_peer() {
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
    /// Returns `FAILED_PRECONDITION` if the server has a rule or no iroh, or if the change cannot be stored. The ticket then stays the same.
    #[cfg(feature = "iroh")]
    pub fn replace_ticket(&self) -> Result<String> {
        Ok(self.running.replace_ticket()?.ticket())
    }

    /// Returns the public key.
    ///
    /// # Panics
    /// Panics if the server serves only gRPC. A server with a gRPC address serves iroh only if it has a setting of iroh, such as `bind`.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.running.iroh.as_ref().expect(NO_IROH).key
    }

    /// Returns the iroh endpoint.
    ///
    /// # Panics
    /// Panics if the server serves no iroh, or runs in a simulation.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        let iroh = self.running.iroh.as_ref().expect(NO_IROH);
        iroh.endpoint()
            .expect("a simulated server has no endpoint; use its `ticket` or its `id`")
    }

    /// Returns the TCP address, if the server serves gRPC.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.running.grpc_addr()
    }

    /// Returns the address of the [monitor](super::Serve::monitor), if the server has one.
    #[cfg(feature = "monitor")]
    #[must_use]
    pub const fn monitor_addr(&self) -> Option<SocketAddr> {
        self.monitor
    }

    /// Returns the URL of gRPC, if the server serves it. Its host is `localhost` if the server listens on all addresses.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_url(&self) -> Option<String> {
        let grpc = self.running.grpc.as_ref()?;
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
        self.running.grpc.as_ref()?.local_target.as_deref()
    }

    /// Waits until the server has shut down on its own, after the end of its [`stdio`](super::Serve::stdio) or of its
    /// [streams](super::Serve::stream). Unlike [`until_signal`](Self::until_signal), this method leaves signals alone.
    #[cfg(feature = "grpc")]
    pub async fn until_closed(self) {
        self.running.stopped().await;
    }

    /// Moves services between the transports. No call is lost: calls in flight continue on their transport, and new calls are redirected.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the strategy names a service that does not exist or leaves a service without a transport, and
    /// `FAILED_PRECONDITION` if the server has no [`migration`](super::Serve::migration). The current strategy remains in effect then.
    pub fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        if !self.running.gates.is_enforced {
            return Err(Status::failed_precondition(
                "the server has no migration: start it with `.migration(Migration::default())`",
            ));
        }
        self.running.apply(strategy)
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
    pub fn peers(&self) -> &ConnectedPeers {
        self.running.peers()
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
        #[cfg(feature = "testing")]
        if crate::platform::simulated::Process::current().is_some() {
            // A simulated host has no signals.
            self.running.stopped().await;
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
        self.running.stop.cancel();
        self.running.stopped().await;
    }

    pub(super) async fn until(self, mut signals: Signals) {
        self.running.stop.run_until_cancelled(signals.next()).await;
        select! {
            () = self.shutdown() => {}
            () = signals.next() => {}
        }
    }
}

#[cfg(feature = "iroh")]
const NO_IROH: &str = "the server serves only gRPC; to serve iroh beside it, add `.bind(\"0.0.0.0:0\")` or `.key_file(..)` to `serve`, and remove `.without_iroh()`";
