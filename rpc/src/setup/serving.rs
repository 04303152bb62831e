//! [`Serving`]: the handle of a running server.

use std::fmt;
#[cfg(feature = "grpc")]
use std::net::SocketAddr;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::client::{Connecting, Group, connect};
#[cfg(feature = "iroh")]
use super::{client::LocalServer, over_iroh::Listening};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, EndpointId};
use crate::{
    peers::ConnectedPeers,
    platform::Signals,
    runner::{Gates, MigrationStrategy},
    status::{Result, Status},
};

/// Handle of a running server. Dropping the handle does not stop the server.
#[derive(Debug)]
pub struct Serving {
    #[cfg(feature = "iroh")]
    pub(super) local: Option<(LocalServer, Listening)>,
    /// Address of gRPC, and whether it uses TLS.
    #[cfg(feature = "grpc")]
    pub(super) tcp: Option<(SocketAddr, bool)>,
    #[cfg(feature = "grpc")]
    pub(super) local_target: Option<String>,
    pub(super) gates: Gates,
    pub(super) stop: CancellationToken,
    pub(super) task: JoinHandle<()>,
}

impl Serving {
    /// Returns the text with which clients [`connect`]: the public key, the current addresses and the relays of the server. For a server
    /// without iroh, it is the URL of gRPC, or else the target of the local socket. It is empty if the server has only byte streams.
    #[must_use]
    pub fn ticket(&self) -> String {
        #[cfg(feature = "iroh")]
        if let Some((_, listening)) = &self.local {
            return listening.address().ticket();
        }
        #[cfg(feature = "grpc")]
        if let Some(url) = self.grpc_url().or_else(|| self.local_target.clone()) {
            return url;
        }
        String::new()
    }

    /// Returns the public key.
    ///
    /// # Panics
    /// Panics if the server was started without iroh.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.local
            .as_ref()
            .expect("the server was started `without_iroh`")
            .0
            .key
    }

    /// Returns the iroh endpoint.
    ///
    /// # Panics
    /// Panics if the server was started without iroh, or in a simulation.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        match &self.local {
            Some((_, Listening::Endpoint(endpoint, _))) => endpoint,
            _ => panic!("the server was started `without_iroh`, or in a simulation"),
        }
    }

    /// Returns the TCP address, if the server serves gRPC.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.tcp.map(|(address, _)| address)
    }

    /// Returns the URL of gRPC, if the server serves it. Its host is `localhost` if the server listens on all addresses.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_url(&self) -> Option<String> {
        let (address, is_tls) = self.tcp?;
        let scheme = if is_tls { "https" } else { "http" };
        Some(if address.ip().is_unspecified() {
            format!("{scheme}://localhost:{}", address.port())
        } else {
            format!("{scheme}://{address}")
        })
    }

    /// Returns the target of the first local socket: `local:`, followed by its full path.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn local_target(&self) -> Option<&str> {
        self.local_target.as_deref()
    }

    /// Waits until the server has shut down on its own, after the end of its [`stdio`](super::Serve::stdio) or of its
    /// [streams](super::Serve::stream). Unlike [`until_signal`](Self::until_signal), this method leaves signals alone.
    #[cfg(feature = "grpc")]
    pub async fn until_closed(self) {
        // Fails only if the runtime ends.
        let _ = self.task.await;
    }

    /// Moves services between the transports. No call is lost: calls in flight continue on their transport, and new calls are redirected.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the strategy names a service that does not exist or leaves a service without a transport, and
    /// `FAILED_PRECONDITION` if the server has no [`migration`](super::Serve::migration). The current strategy remains in effect then.
    pub fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        let gates = Some(&self.gates)
            .filter(|it| it.is_enforced)
            .ok_or_else(|| {
                Status::failed_precondition(
                    "the server has no migration: start it with `.migration(Migration::default())`",
                )
            })?;
        gates.apply(strategy)
    }

    /// Connects like [`connect`], but with the key and the sockets of this server.
    ///
    /// If the target is this server, calls stay in memory. They pass the layers of the router with the server's own key.
    pub fn connect(&self, target: impl fmt::Display) -> Connecting {
        let connecting = connect(target);
        #[cfg(feature = "iroh")]
        let connecting = connecting.through(self.local.as_ref().map(|it| it.0.clone()));
        connecting
    }

    /// Connects like [`Group::connect`], but with the key and the sockets of this server, which may
    /// be a member itself.
    pub fn connect_group(
        &self,
        targets: impl IntoIterator<Item: fmt::Display>,
    ) -> Connecting<Group> {
        let connecting = Group::connect(targets);
        #[cfg(feature = "iroh")]
        let connecting = connecting.through(self.local.as_ref().map(|it| it.0.clone()));
        connecting
    }

    /// Returns the connected peers.
    #[must_use]
    pub fn peers(&self) -> &ConnectedPeers {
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
