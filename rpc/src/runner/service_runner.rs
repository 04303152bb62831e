//! [`ServiceRunner`]: serves a router on one or both transports, behind a [`Gate`] on each. Every server of `serve`, of a configuration
//! file and of a node starts and stops here.

#[cfg(feature = "grpc")]
use std::net::SocketAddr;
use std::{fmt, time::Duration};

#[cfg(feature = "grpc")]
use super::sockets::TcpPort;
#[cfg(feature = "iroh")]
use super::sockets::{IrohHandle, UdpPort};
use super::{Gate, Migration, MigrationStrategy, Mode, Transport};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcHandle, GrpcServer, Listener};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, IrohPeer, IrohServer, NetworkConfig};
use crate::{
    peers::{ConnectedPeers, Session},
    server::Router,
    status::{Result, Status},
};

/// Serves a [`Router`] on gRPC, on iroh, or on both. Prefer [`serve`](crate::serve), unless the program opens its own sockets.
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
    pub(crate) gates: Gates,
    #[cfg(feature = "iroh")]
    iroh: Option<Begin<IrohHandle>>,
    #[cfg(feature = "grpc")]
    grpc: Option<Begin<(GrpcHandle, HasTls)>>,
}

/// Starts a server for the given router.
type Begin<Handle> = Box<dyn FnOnce(Router) -> Handle + Send>;

#[cfg(feature = "grpc")]
type HasTls = bool;

impl ServiceRunner {
    /// Creates a runner for `router` in this mode.
    #[must_use]
    pub fn new(mut router: Router, mode: Mode) -> Self {
        router.identity.get_or_insert_default();
        let peers = router.peers.get_or_insert_default().clone();
        Self {
            gates: Gates {
                router,
                peers,
                mode,
                migration: Migration::default(),
                is_enforced: true,
            },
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
        self,
        endpoint: Endpoint,
        server: impl FnOnce(Router) -> IrohServer + Send + 'static,
    ) -> Self {
        self.iroh_on(UdpPort::Endpoint(endpoint), None, server)
    }

    #[cfg(feature = "iroh")]
    pub(crate) fn iroh_on(
        mut self,
        port: UdpPort,
        network: Option<NetworkConfig>,
        server: impl FnOnce(Router) -> IrohServer + Send + 'static,
    ) -> Self {
        self.iroh = Some(Box::new(|router| port.serve(server(router), network)));
        self
    }

    /// Sets the listener for gRPC, such as a `tokio::net::TcpListener`. `server` creates the server: pass [`GrpcServer::new`], or a closure
    /// that also sets limits, TLS and compression. The listener is not used in [`Mode::Iroh`].
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc(
        self,
        listener: impl Listener,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc_on(Box::new(|server| server.spawn(listener)), server)
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn grpc_on(
        mut self,
        port: TcpPort,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc = Some(Box::new(|router| {
            let server = server(router);
            let has_tls = server.has_tls();
            (port(server), has_tls)
        }));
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
        tracing::info!(
            mode = mode.name(),
            services = gates.router.services().len(),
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
            .field("router", &self.gates.router)
            .field("mode", &self.gates.mode)
            .field("migration", &self.gates.migration)
            .finish_non_exhaustive()
    }
}

/// Handle of a running [`ServiceRunner`]. Dropping the handle does not stop the servers.
#[derive(Debug)]
pub struct Running {
    pub(crate) gates: Gates,
    #[cfg(feature = "iroh")]
    pub(crate) iroh: Option<IrohHandle>,
    #[cfg(feature = "grpc")]
    pub(crate) grpc: Option<(GrpcHandle, HasTls)>,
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
        self.iroh.as_ref().map(IrohHandle::peer)
    }

    /// Returns the local address of the gRPC listener, if gRPC is served on a network address.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().and_then(|it| it.0.local_addr())
    }

    /// Returns the connected peers.
    #[must_use]
    pub const fn peers(&self) -> &ConnectedPeers {
        &self.gates.peers
    }

    /// Stops both servers at the same time. New calls are rejected. Calls in flight may complete within `grace`, after which all
    /// connections are closed.
    pub async fn shutdown(self, grace: Duration) {
        let iroh = async {
            #[cfg(feature = "iroh")]
            if let Some(iroh) = &self.iroh {
                iroh.server().drain(grace).await;
            }
        };
        let grpc = async {
            #[cfg(feature = "grpc")]
            if let Some((server, _)) = self.grpc {
                server.shutdown(grace).await;
            }
        };
        tokio::join!(iroh, grpc);
        // The endpoint is closed last, because handlers of gRPC calls may use it.
        #[cfg(feature = "iroh")]
        if let Some(iroh) = self.iroh {
            iroh.close().await;
        }
        tracing::info!("stopped serving");
    }
}

/// A router, and the migration that its gates enforce.
#[derive(Clone, Debug)]
pub(crate) struct Gates {
    pub(crate) router: Router,
    pub(crate) peers: ConnectedPeers,
    mode: Mode,
    migration: Migration,
    /// `false` for `serve` without a migration, whose calls pass no gate.
    pub(crate) is_enforced: bool,
}

impl Gates {
    pub(crate) fn check(&self) -> Result<()> {
        check(&self.migration.current(), &self.router, self.mode)
    }

    /// Returns the router behind the gate of `transport`.
    fn router(&self, transport: Transport) -> Router {
        if !self.is_enforced {
            return self.router.clone();
        }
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
