//! [`ServiceRunner`]: serves a router on one or both transports, behind a [`Gate`] on each.

#[cfg(feature = "grpc")]
use std::net::SocketAddr;
use std::{fmt, time::Duration};

use super::{Gate, Migration, MigrationStrategy, Mode, Transport};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcHandle, GrpcServer, Listener};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, IrohPeer, IrohServer, ServerHandle};
use crate::{
    server::Router,
    status::{Result, Status},
};

/// Serves a [`Router`] on gRPC, on iroh, or on both.
///
/// This is the layer below [`serve`](crate::setup), for programs that open their own sockets.
///
/// Both transports serve the same handlers, each behind a [`Gate`] that enforces the [`Migration`]. A service can therefore be moved from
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
/// let endpoint = iroh::bind(presets::N0, SecretKey::generate()).await?;
/// let listener = tokio::net::TcpListener::bind("0.0.0.0:50051").await?;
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
    router: Router,
    mode: Mode,
    migration: Migration,
    #[cfg(feature = "iroh")]
    iroh: Option<Begin<ServerHandle>>,
    #[cfg(feature = "grpc")]
    grpc: Option<Begin<GrpcHandle>>,
}

/// Starts a server for the given router.
type Begin<Handle> = Box<dyn FnOnce(Router) -> Handle + Send>;

impl ServiceRunner {
    /// Creates a runner for `router` in this mode.
    #[must_use]
    pub fn new(router: Router, mode: Mode) -> Self {
        Self {
            router,
            mode,
            migration: Migration::default(),
            #[cfg(feature = "iroh")]
            iroh: None,
            #[cfg(feature = "grpc")]
            grpc: None,
        }
    }

    /// Sets the migration, which may be shared with other runners and clients. By default, both transports carry all services.
    #[must_use]
    pub fn migration(mut self, migration: Migration) -> Self {
        self.migration = migration;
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
        self.iroh = Some(Box::new(|router| server(router).spawn(endpoint)));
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
        self.grpc = Some(Box::new(|router| server(router).spawn(listener)));
        self
    }

    /// Starts serving. The servers run until [`Running::shutdown`] is called.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the mode includes a transport that was not set, or if the migration strategy names a service that does
    /// not exist or leaves a service without a transport that is served.
    ///
    /// # Panics
    /// Panics if called outside of a tokio runtime.
    pub fn start(self) -> Result<Running> {
        let gates = Gates::new(self.router.clone(), self.mode, self.migration.clone())?;
        for transport in Transport::ALL {
            if self.mode.serves(transport) && !self.knows(transport) {
                let name = transport.name();
                return Err(Status::invalid_argument(format!(
                    "mode = {:?} includes {transport}, but the runner has no address for it: call `.{name}(..)`, which requires the feature `{name}` of blixard-rpc",
                    self.mode.name()
                )));
            }
        }
        let mode = self.mode;
        tracing::info!(
            mode = mode.name(),
            services = self.router.services().len(),
            "serving"
        );
        Ok(Running {
            #[cfg(feature = "iroh")]
            iroh: self
                .iroh
                .filter(|_| mode.serves(Transport::Iroh))
                .map(|begin| begin(gates.router(Transport::Iroh))),
            #[cfg(feature = "grpc")]
            grpc: self
                .grpc
                .filter(|_| mode.serves(Transport::Grpc))
                .map(|begin| begin(gates.router(Transport::Grpc))),
            gates,
        })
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
            .field("router", &self.router)
            .field("mode", &self.mode)
            .field("migration", &self.migration)
            .finish_non_exhaustive()
    }
}

/// Handle of a running [`ServiceRunner`]. Dropping the handle does not stop the servers.
#[derive(Debug)]
pub struct Running {
    gates: Gates,
    #[cfg(feature = "iroh")]
    iroh: Option<ServerHandle>,
    #[cfg(feature = "grpc")]
    grpc: Option<GrpcHandle>,
}

impl Running {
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

    /// Returns the address with which clients dial this server over iroh, if iroh is served.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh_peer(&self) -> Option<IrohPeer> {
        self.iroh.as_ref().map(ServerHandle::peer)
    }

    /// Returns the local address of the gRPC listener, if gRPC is served on a network address.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().and_then(GrpcHandle::local_addr)
    }

    /// Stops both servers at the same time. New calls are rejected. Calls in flight may complete within `grace`, after which all
    /// connections are closed.
    pub async fn shutdown(self, grace: Duration) {
        let iroh = async {
            #[cfg(feature = "iroh")]
            if let Some(server) = self.iroh {
                server.shutdown(grace).await;
            }
        };
        let grpc = async {
            #[cfg(feature = "grpc")]
            if let Some(server) = self.grpc {
                server.shutdown(grace).await;
            }
        };
        tokio::join!(iroh, grpc);
        tracing::info!("stopped serving");
    }
}

/// A router, and the migration that its gates enforce.
#[derive(Debug)]
pub(crate) struct Gates {
    router: Router,
    mode: Mode,
    migration: Migration,
}

impl Gates {
    pub(crate) fn new(mut router: Router, mode: Mode, migration: Migration) -> Result<Self> {
        router.identity.get_or_insert_default();
        check(&migration.current(), &router, mode)?;
        Ok(Self {
            router,
            mode,
            migration,
        })
    }

    /// Returns the router behind the gate of `transport`.
    pub(crate) fn router(&self, transport: Transport) -> Router {
        let gate = Gate::new(transport, self.migration.clone());
        self.router.clone().layer(gate.for_callers_of(&self.router))
    }

    pub(crate) fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        check(&strategy, &self.router, self.mode)?;
        tracing::debug!(?strategy, "a migration strategy was applied");
        self.migration.set(strategy);
        Ok(())
    }
}

/// Checks that a strategy can be applied.
fn check(strategy: &MigrationStrategy, router: &Router, mode: Mode) -> Result<()> {
    match mistake(strategy, router, mode) {
        None => Ok(()),
        Some((what, why)) => Err(Status::invalid_argument(format!("{what}: {why}"))),
    }
}

/// Returns the first mistake in a strategy, as the affected key with its value and the explanation. Returns `None` if the strategy can be
/// applied.
pub(super) fn mistake(
    strategy: &MigrationStrategy,
    router: &Router,
    mode: Mode,
) -> Option<(String, String)> {
    let names = || router.names();
    let of_service = |name: &str| format!("migration.services.{name:?}.carry");
    for (name, carry) in strategy.services() {
        if !names().any(|known| known == name) {
            let known: Vec<&str> = names().collect();
            return Some((
                format!("{} = {:?}", of_service(name), carry.name()),
                format!("no such service is served here; those are {known:?}"),
            ));
        }
    }
    for name in names() {
        let carry = strategy.of(name);
        let served = Transport::ALL
            .into_iter()
            .any(|transport| mode.serves(transport) && carry.on(transport));
        if !served {
            let is_named = strategy.services().any(|(named, _)| named == name);
            let key = if is_named {
                of_service(name)
            } else {
                "migration.carry".to_owned()
            };
            return Some((
                format!("{key} = {:?}", carry.name()),
                format!(
                    "that is all that carries {name}, and mode = {:?} does not serve it; allowed is \"both\" or {:?}, or the mode \"dual\"",
                    mode.name(),
                    mode.name()
                ),
            ));
        }
    }
    None
}
