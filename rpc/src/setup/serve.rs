//! [`serve`]: binds, serves, and shuts down on a signal.

use std::{
    fmt,
    io::{self, Write as _},
    net::{SocketAddr, ToSocketAddrs as _},
    time::Duration,
};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{
    connect::{Connecting, LocalServer, connect},
    endpoint::{Identity, Reach, Sockets, bind_when_free, wait_for_relay},
    signal::Signals,
};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{self, GrpcServer};
use crate::{
    call::{Peer, Request},
    dispatch::{BoxFuture, Channel, Layer as _},
    middleware::{Next, from_fn},
    pool::Pool,
    server::Router,
    status::{Result, Status},
    transport::{
        Memory,
        iroh::{
            Endpoint, EndpointId, IrohConnector, IrohPeer, IrohServer, SHUTDOWN_GRACE, SecretKey,
        },
    },
};

/// Serves a generated server or a [`Router`] over iroh, and optionally over gRPC.
///
/// Awaiting the result prints the ticket to standard output, and serves until Ctrl-C or SIGTERM. Calls in flight then have five seconds to
/// complete; a second signal ends the wait. [`Serve::spawn`] serves in the background instead, without output and without signals.
///
/// Every client that has the ticket can call. Add [`Authorize`](crate::middleware::Authorize) to the router to restrict the callers.
///
/// The server also offers [reflection](Router::reflection), so that `blixard list` and `blixard call` work with its ticket. The layers of the
/// router apply to reflection too. A router with a [`fallback`](Router::fallback) leaves reflection to the fallback.
///
/// # Errors
/// The future returns the errors of [`Serve::spawn`].
///
/// # Examples
/// ```no_run
/// # async fn run(router: blixard_rpc::Router) -> blixard_rpc::Result<()> {
/// blixard_rpc::serve(router).key_file("server.key").await
/// # }
/// ```
pub fn serve(services: impl Into<Router>) -> Serve {
    Serve {
        router: services.into(),
        identity: Identity::New,
        reach: Reach::Direct,
        address: None,
        grace: SHUTDOWN_GRACE,
        has_reflection: true,
        iroh: Box::new(IrohServer::new),
        #[cfg(feature = "grpc")]
        grpc: None,
    }
}

/// Settings of [`serve`].
#[must_use = "nothing is served until this value is awaited or spawned"]
pub struct Serve {
    router: Router,
    identity: Identity,
    reach: Reach,
    address: Option<String>,
    grace: Duration,
    has_reflection: bool,
    iroh: Create<IrohServer>,
    #[cfg(feature = "grpc")]
    grpc: Option<(String, Create<GrpcServer>)>,
}

type Create<S> = Box<dyn FnOnce(Router) -> S + Send>;

impl Serve {
    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](super::load_or_create_key).
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    pub fn key(mut self, key: SecretKey) -> Self {
        self.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets the UDP address for iroh, such as `"0.0.0.0:4919"` or `"127.0.0.1:0"`.
    ///
    /// By default, the server listens on all addresses. A server with a [`key_file`](Self::key_file) or a [`key`](Self::key) derives its
    /// port (16384 to 24575) from the key, so that its ticket stays valid after a restart. Other servers use any free port.
    pub fn bind(mut self, address: impl fmt::Display) -> Self {
        self.address = Some(address.to_string());
        self
    }

    /// Sets how clients reach the server. The default is [`Reach::Direct`].
    pub fn reach(mut self, reach: Reach) -> Self {
        self.reach = reach;
        self
    }

    /// Sets the time in which calls in flight can complete during a shutdown. The default is [`SHUTDOWN_GRACE`].
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Adds no reflection. Tools then need the `.proto` files of the services.
    pub fn without_reflection(mut self) -> Self {
        self.has_reflection = false;
        self
    }

    /// Creates the iroh server with `server`, which can set limits and add other protocols.
    pub fn iroh_with(mut self, server: impl FnOnce(Router) -> IrohServer + Send + 'static) -> Self {
        self.iroh = Box::new(server);
        self
    }

    /// Also serves gRPC, without TLS, on a TCP address such as `"127.0.0.1:50051"`.
    #[cfg(feature = "grpc")]
    pub fn grpc(self, address: impl fmt::Display) -> Self {
        self.grpc_with(address, GrpcServer::new)
    }

    /// Also serves gRPC on a TCP address. `server` creates the server, and can set TLS, gRPC-Web and limits.
    #[cfg(feature = "grpc")]
    pub fn grpc_with(
        mut self,
        address: impl fmt::Display,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc = Some((address.to_string(), Box::new(server)));
        self
    }

    /// Starts the server in the background. Returns as soon as its ticket works, which includes waiting for a relay if relays are used.
    ///
    /// # Errors
    /// Fails if the key file cannot be used, if an address is malformed or in use, or if no relay answers within
    /// [`RELAY_TIMEOUT`](super::RELAY_TIMEOUT).
    pub async fn spawn(mut self) -> Result<Serving> {
        if self.has_reflection && !self.router.has_fallback() && !self.router.has_reflection() {
            self.router = self.router.partial_reflection();
        }
        let key = self.identity.key()?;
        let sockets = match (&self.address, &self.identity) {
            (Some(address), _) => Sockets::Address(resolve(address)?),
            (None, Identity::New) => Sockets::Port(0),
            (None, _) => Sockets::of(key.public()),
        };
        #[cfg(feature = "grpc")]
        let grpc = match self.grpc {
            Some((address, server)) => {
                let failed = |error| {
                    Status::unavailable(format!("cannot open a TCP socket for gRPC: {error}"))
                };
                Some((
                    grpc::bind(resolve(&address)?).await.map_err(failed)?,
                    server,
                ))
            }
            None => None,
        };
        let endpoint = bind_when_free(&key, &self.reach, sockets).await?;
        if ![Reach::Direct, Reach::Relays(Vec::new())].contains(&self.reach) {
            wait_for_relay(&endpoint).await?;
        }
        let iroh = (self.iroh)(self.router.clone()).spawn(Endpoint::clone(&endpoint));
        #[cfg(feature = "grpc")]
        let grpc = grpc.map(|(listener, server)| server(self.router.clone()).spawn(listener));
        tracing::info!(udp = ?endpoint.bound_sockets(), "serving iroh");
        #[cfg(feature = "grpc")]
        let grpc_addr = grpc
            .as_ref()
            .and_then(grpc::GrpcHandle::local_addr)
            .inspect(|tcp| tracing::info!(?tcp, "serving gRPC"));
        let stop = CancellationToken::new();
        Ok(Serving {
            endpoint: Endpoint::clone(&endpoint),
            local: LocalServer {
                id: endpoint.id(),
                memory: in_memory(
                    self.router.with_shutdown(iroh.server().shutdown_signal()),
                    endpoint.id(),
                    stop.clone(),
                ),
                pool: Pool::waiting_for_restarts(IrohConnector::with_handle(endpoint.clone())),
            },
            #[cfg(feature = "grpc")]
            grpc_addr,
            stop: stop.clone(),
            task: tokio::spawn(async move {
                stop.cancelled().await;
                tracing::info!(grace = ?self.grace, "shutting down; waiting for calls in flight");
                let grpc = async {
                    #[cfg(feature = "grpc")]
                    if let Some(grpc) = grpc {
                        grpc.shutdown(self.grace).await;
                    }
                };
                // The endpoint is closed last, because handlers of gRPC calls may use it.
                tokio::join!(iroh.server().drain(self.grace), grpc);
                iroh.shutdown(self.grace).await;
                drop(endpoint);
            }),
        })
    }
}

impl IntoFuture for Serve {
    type Output = Result<()>;
    type IntoFuture = BoxFuture<'static, Result<()>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let server = self.spawn().await?;
            // Dropping this future stops the server.
            let _stop = server.stop.clone().drop_guard();
            // The reader of the ticket may send a signal immediately.
            let signals = Signals::new()?;
            let _ = writeln!(io::stdout(), "{}", server.ticket());
            server.until(signals).await;
            Ok(())
        })
    }
}

impl fmt::Debug for Serve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serve")
            .field("router", &self.router)
            .field("reach", &self.reach)
            .finish_non_exhaustive()
    }
}

/// Handle of a running server. Dropping the handle does not stop the server.
#[derive(Debug)]
pub struct Serving {
    endpoint: Endpoint,
    local: LocalServer,
    #[cfg(feature = "grpc")]
    grpc_addr: Option<SocketAddr>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Serving {
    /// Returns the text with which clients [`connect`]: the public key, the current addresses and the relay of the server.
    #[must_use]
    pub fn ticket(&self) -> String {
        IrohPeer::from(self.endpoint.addr()).ticket()
    }

    /// Returns the public key.
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.local.id
    }

    /// Returns the iroh endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the TCP address, if the server serves gRPC.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc_addr
    }

    /// Connects like [`connect`], but with the key and the sockets of this server.
    ///
    /// If the target is this server, calls stay in memory. They pass the layers of the router with the server's own key.
    pub fn connect(&self, target: impl fmt::Display) -> Connecting {
        let mut connecting = connect(target);
        connecting.server = Some(self.local.clone());
        connecting
    }

    /// Serves until Ctrl-C or SIGTERM, and then shuts down. A second signal ends the wait for calls in flight.
    ///
    /// # Errors
    /// Fails if the handlers of the signals cannot be installed.
    pub async fn until_signal(self) -> Result<()> {
        self.until(Signals::new()?).await;
        Ok(())
    }

    /// Rejects new calls, waits for calls in flight within the [`grace`](Serve::grace) period, and closes all connections.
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

    async fn until(self, mut signals: Signals) {
        signals.next().await;
        tokio::select! {
            () = self.shutdown() => {}
            () = signals.next() => {}
        }
    }
}

/// Returns the channel from a server to itself.
fn in_memory(router: Router, id: EndpointId, stop: CancellationToken) -> Memory<Channel> {
    let as_peer = from_fn(move |mut request: Request, next: Next| {
        let has_stopped = stop.is_cancelled();
        request.peer = Peer::Key(*id.as_bytes());
        async move {
            if has_stopped {
                return Err(Status::unavailable("the server was shut down").with_not_accepted());
            }
            next.run(request).await
        }
    });
    Memory::new(Channel::new(as_peer.layer(router)))
}

/// Returns the address for a text such as `localhost:4919`. Prefers IPv4, which more clients have.
fn resolve(address: &str) -> Result<SocketAddr> {
    let found = address.trim().to_socket_addrs().ok();
    found
        .and_then(|all| all.min_by_key(SocketAddr::is_ipv6))
        .ok_or_else(|| {
            Status::invalid_argument(format!(
                "{address:?} is not an address with a port, such as 127.0.0.1:50051"
            ))
        })
}
