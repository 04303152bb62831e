//! [`ServiceRunner`]: a server whose sockets are open. Every server of `serve`, of a configuration file and of a node starts here.

use std::{fmt, time::Duration};

use tokio_util::sync::CancellationToken;

#[cfg(feature = "grpc")]
use super::grpc::BoundGrpc;
#[cfg(feature = "iroh")]
use super::iroh::BoundIroh;
use super::{gates::Gates, running::Running, servers::Servers, serving::Serving};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcServer, Listener};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, IrohServer};
use crate::{
    call::GRACE,
    message::{Result, Status},
    server::{
        Router,
        peers::{ServerId, Session},
    },
    setup::migration::{Migration, Mode, Transport},
};

/// Serves a [`Router`] on gRPC, on iroh, or on both. Prefer [`serve`](crate::serve), unless the program opens its own sockets.
/// Unlike `serve`, a runner that is created with [`new`](Self::new) adds no reflection to the router.
///
/// Both transports serve the same handlers, each behind a [`Gate`](crate::runner::Gate) that enforces the [`Migration`]. A service can therefore be moved from
/// one transport to the other while both are running. Calls in flight continue on their transport, and new calls are redirected.
///
#[cfg_attr(all(feature = "iroh", feature = "grpc"), doc = "```no_run")]
#[cfg_attr(not(all(feature = "iroh", feature = "grpc")), doc = "```ignore")]
/// # async fn run(router: blixard_rpc::Router) -> Result<(), Box<dyn std::error::Error>> {
/// use blixard_rpc::{
///     runner::{Carry, MigrationStrategy, Mode, Prefer, ServiceRunner},
///     transport::{grpc::GrpcServer, iroh::{self, IrohServer, SecretKey, presets}},
/// };
///
/// let endpoint = iroh::bind(presets::Minimal, SecretKey::generate()).await?;
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:50051").await?;
/// let running = ServiceRunner::new(router, Mode::Dual)
///     .iroh(endpoint, IrohServer::new)
///     .grpc(listener, GrpcServer::new)
///     .start()?;
///
/// // Later, without a restart:
/// running.apply(MigrationStrategy::new(Carry::Both(Prefer::Iroh)).service("demo.v1.Greeter", Carry::Iroh))?;
/// # Ok(())
/// # }
/// ```
pub struct ServiceRunner {
    pub(super) gates: Gates,
    /// Cancelled to shut the server down.
    pub(super) stop: CancellationToken,
    /// Grace period of a shutdown that names none.
    pub(super) grace: Duration,
    #[cfg(feature = "iroh")]
    pub(super) iroh: Option<BoundIroh>,
    #[cfg(feature = "grpc")]
    pub(super) grpc: Option<BoundGrpc>,
}

impl ServiceRunner {
    /// Creates a runner for `router` in this mode.
    #[must_use]
    pub fn new(mut router: Router, mode: Mode) -> Self {
        router.identity = Some(ServerId::default());
        let peers = router.peers.get_or_insert_default().clone();
        Self {
            gates: Gates {
                router,
                peers,
                mode,
                migration: Migration::default(),
                is_enforced: true,
            },
            stop: CancellationToken::new(),
            grace: GRACE,
            #[cfg(feature = "iroh")]
            iroh: None,
            #[cfg(feature = "grpc")]
            grpc: None,
        }
    }

    /// Sets the migration, which may be shared with other runners and clients. By default, both transports carry all services.
    #[must_use]
    pub fn migration(mut self, migration: Migration) -> Self {
        self.gates.migration = migration;
        self
    }

    /// Runs `hook` for each new connection, like [`Serve::admit`](crate::setup::Serve::admit).
    #[must_use]
    pub fn admit<F>(
        mut self,
        hook: impl FnOnce(Session) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send,
    {
        self.gates.router.add_admission(hook);
        self
    }

    /// Sets the iroh endpoint to serve on. The endpoint must have no other protocols than those added by [`beside`](IrohServer::beside).
    /// `server` creates the server: pass [`IrohServer::new`], or a closure that also sets limits. The endpoint is not used in
    /// [`Mode::Grpc`].
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh(
        mut self,
        endpoint: Endpoint,
        server: impl FnOnce(Router) -> IrohServer + Send + 'static,
    ) -> Self {
        self.iroh = Some(BoundIroh::existing(endpoint, None, Box::new(server)));
        self
    }

    /// Sets the listener for gRPC, such as a `tokio::net::TcpListener`. `server` creates the server: pass [`GrpcServer::new`], or a closure
    /// that also sets limits, TLS and compression. The listener is not used in [`Mode::Iroh`].
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc(
        mut self,
        listener: impl Listener,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc = Some(BoundGrpc::existing(listener, Box::new(server)));
        self
    }

    /// Starts serving. The servers run until [`Running::shutdown`] is called.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the mode includes a transport that was not set, or if the migration strategy names a service that does
    /// not exist or leaves a service without a transport that is served. Beyond loopback, gRPC also needs TLS or `plaintext`, and a rule,
    /// mutual TLS or [`Router::allow_everyone`]. Returns
    /// `FAILED_PRECONDITION` if the stored ticket or revocations cannot be read. Nothing is served after an error.
    ///
    /// # Panics
    /// Panics if called outside of a tokio runtime.
    pub fn start(self) -> Result<Running> {
        self.gates.check()?;
        let mode = self.gates.mode;
        for transport in Transport::ALL {
            if mode.serves(transport) && !self.knows(transport) {
                let name = transport.name();
                return Err(Status::invalid_argument(format!(
                    "mode = {:?} includes {transport}, but the runner has no address for it: call `.{name}(..)`, which requires the feature `{name}` of blixard-rpc",
                    mode.name()
                )));
            }
        }
        let gates = self.gates;
        // Both transports are checked before either serves.
        #[cfg(feature = "iroh")]
        let iroh = self
            .iroh
            .filter(|_| mode.serves(Transport::Iroh))
            .map(|iroh| iroh.prepare(gates.router(Transport::Iroh)))
            .transpose()?;
        #[cfg(feature = "grpc")]
        let grpc = self
            .grpc
            .filter(|_| mode.serves(Transport::Grpc))
            .map(|grpc| grpc.prepare(gates.router(Transport::Grpc)))
            .transpose()?;
        let servers = Servers {
            #[cfg(feature = "iroh")]
            iroh: iroh.map(|start| start()),
            #[cfg(feature = "grpc")]
            grpc: grpc.map(|start| start()),
        };
        tracing::info!(
            mode = mode.name(),
            services = gates.router.services().len(),
            "serving"
        );
        Ok(Running(Serving::new(gates, servers, self.stop, self.grace)))
    }

    /// Returns whether the endpoint or listener of this transport was set.
    const fn knows(&self, transport: Transport) -> bool {
        match transport {
            #[cfg(feature = "iroh")]
            Transport::Iroh => self.iroh.is_some(),
            #[cfg(feature = "grpc")]
            Transport::Grpc => self.grpc.is_some(),
            #[cfg(not(all(feature = "iroh", feature = "grpc")))]
            _ => false,
        }
    }
}

impl fmt::Debug for ServiceRunner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRunner")
            .field("router", &self.gates.router)
            .field("mode", &self.gates.mode)
            .field("migration", &self.gates.migration)
            .finish_non_exhaustive()
    }
}
