//! [`Running`]: the handle of a started server, and its shutdown.

#[cfg(any(feature = "grpc", feature = "monitor"))]
use std::net::SocketAddr;
use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::gates::Gates;
#[cfg(feature = "grpc")]
use super::grpc::ServedGrpc;
#[cfg(feature = "iroh")]
use super::iroh::ServedIroh;
#[cfg(feature = "grpc")]
use crate::transport::grpc::GrpcHandle;
#[cfg(feature = "iroh")]
use crate::transport::{ClosePort, iroh::IrohPeer};
use crate::{
    peers::ConnectedPeers,
    platform::spawn,
    runner::{Migration, MigrationStrategy, Mode},
    status::Result,
};

/// Handle of a running [`ServiceRunner`](super::ServiceRunner). Dropping the handle does not stop the servers.
pub struct Running {
    pub(crate) gates: Gates,
    #[cfg(feature = "iroh")]
    pub(crate) iroh: Option<ServedIroh>,
    #[cfg(feature = "grpc")]
    pub(crate) grpc: Option<ServedGrpc>,
    /// Cancelled to shut the server down.
    pub(crate) stop: CancellationToken,
    /// Replaces the grace period of the runner, if it is set before `stop` is cancelled.
    grace: Arc<OnceLock<Duration>>,
    /// The monitors, which answer until the servers have stopped.
    #[cfg(feature = "monitor")]
    monitors: Arc<std::sync::Mutex<tokio::task::JoinSet<()>>>,
    /// Owns the servers, and ends after their shutdown.
    task: JoinHandle<()>,
}

impl Running {
    pub(super) fn new(
        gates: Gates,
        handles: Handles,
        stop: CancellationToken,
        default_grace: Duration,
    ) -> Self {
        let grace = Arc::new(OnceLock::new());
        #[cfg(feature = "monitor")]
        let monitors = Arc::<std::sync::Mutex<tokio::task::JoinSet<()>>>::default();
        Self {
            gates,
            #[cfg(feature = "monitor")]
            monitors: Arc::clone(&monitors),
            #[cfg(feature = "iroh")]
            iroh: handles.iroh.as_ref().map(|(served, _)| served.clone()),
            #[cfg(feature = "grpc")]
            grpc: handles.grpc.as_ref().map(|(served, _)| served.clone()),
            stop: stop.clone(),
            grace: Arc::clone(&grace),
            task: spawn(async move {
                stop.cancelled().await;
                handles.shutdown(*grace.get_or_init(|| default_grace)).await;
                #[cfg(feature = "monitor")]
                {
                    let mut monitors = std::mem::take(&mut *crate::platform::lock(&monitors));
                    monitors.shutdown().await;
                }
            }),
        }
    }

    /// Returns the mode.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.gates.mode
    }

    /// Returns the migration. To change it, prefer [`apply`](Self::apply), which checks the new strategy first.
    #[must_use]
    pub const fn migration(&self) -> &Migration {
        &self.gates.migration
    }

    /// Applies a new migration strategy. No call is lost: calls in flight continue on their transport, and new calls are redirected.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the strategy names a service that does not exist, or leaves a service without a transport that is
    /// served. The current strategy remains in effect then.
    pub fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        self.gates.apply(strategy)
    }

    /// Returns the address with which clients dial this server over iroh, if iroh is served. Its [`ticket`](IrohPeer::ticket) is the
    /// ticket of the server.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh_peer(&self) -> Option<IrohPeer> {
        self.iroh.as_ref().map(ServedIroh::peer)
    }

    /// Gives the server another ticket, like [`Serving::replace_ticket`](crate::setup::Serving::replace_ticket).
    ///
    /// # Errors
    /// Returns the errors of that method.
    #[cfg(feature = "iroh")]
    pub fn replace_ticket(&self) -> Result<IrohPeer> {
        let iroh = self.iroh.as_ref().ok_or_else(|| {
            crate::Status::failed_precondition("only a server on iroh has a ticket with a secret")
        })?;
        iroh.server.replace_ticket()?;
        Ok(iroh.peer())
    }

    /// Returns the local address of the gRPC listener, if gRPC is served on a network address.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref()?.address
    }

    /// Serves probes and metrics like [`Serve::monitor`](crate::setup::Serve::monitor), but adds no layer. Returns the address.
    ///
    /// # Errors
    /// Fails if the address is malformed or in use.
    #[cfg(feature = "monitor")]
    pub fn monitor(&self, monitor: impl Into<super::Monitor>) -> Result<SocketAddr> {
        let services = self.gates.router.without_layers();
        let (address, serving) = monitor.into().bind(services, self.stop.clone())?;
        crate::platform::lock(&self.monitors).spawn(serving);
        Ok(address)
    }

    /// Returns the connected peers.
    #[must_use]
    pub const fn peers(&self) -> &ConnectedPeers {
        &self.gates.peers
    }

    /// Stops both servers at the same time. New calls are rejected. Calls in flight may complete within `grace`, after which all
    /// connections are closed.
    ///
    /// # Cancel safety
    /// The shutdown continues if the future is dropped.
    pub async fn shutdown(self, grace: Duration) {
        self.grace.get_or_init(|| grace);
        self.stop.cancel();
        self.stopped().await;
    }

    /// Waits for the end of a shutdown.
    pub(crate) async fn stopped(self) {
        // Fails only if the runtime ends.
        let _ = self.task.await;
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running")
            .field("router", &self.gates.router)
            .field("mode", &self.gates.mode)
            .field("migration", &self.gates.migration)
            .finish_non_exhaustive()
    }
}

/// The started server of each transport.
pub(super) struct Handles {
    #[cfg(feature = "iroh")]
    pub(super) iroh: Option<(ServedIroh, ClosePort)>,
    #[cfg(feature = "grpc")]
    pub(super) grpc: Option<(ServedGrpc, GrpcHandle)>,
}

impl Handles {
    async fn shutdown(self, grace: Duration) {
        tracing::info!(?grace, "shutting down; waiting for calls in flight");
        let iroh = async {
            #[cfg(feature = "iroh")]
            if let Some((served, _)) = &self.iroh {
                served.server.drain(grace).await;
            }
        };
        let grpc = async {
            #[cfg(feature = "grpc")]
            if let Some((_, handle)) = self.grpc {
                handle.shutdown(grace).await;
            }
        };
        tokio::join!(iroh, grpc);
        // The endpoint is closed last, because handlers of gRPC calls may use it.
        #[cfg(feature = "iroh")]
        if let Some((_served, close)) = self.iroh {
            close.await;
        }
        tracing::info!("stopped serving");
    }
}
