//! [`ServerState`]: services, limits and shutdown state, which the connections of a server share.

use std::{collections::HashMap, convert::Infallible, fmt, sync::Arc};

use tokio::{sync::watch, time::Instant};
use tonic::body::Body as TonicBody;

use super::{call::MessageOptions, shutdown::MaxAge};
use crate::{
    call::{Peer, Shutdown, Standing},
    dispatch::BoxFuture,
    observe::LogLimiter,
    server::Router,
    transport::grpc::{
        admission::{ClientAccounts, Clients, FairSemaphore, PendingConnections},
        config::{GrpcConfig, MAX_UNKNOWN_CONNECTIONS},
    },
};

/// State that the connections of a server share.
pub(crate) struct ServerState {
    pub(crate) router: Arc<Router>,
    pub(crate) options: MessageOptions,
    pub(crate) tonic_services: HashMap<&'static str, Box<dyn TonicService>>,
    pub(crate) config: GrpcConfig,
    /// Origins of the web pages that may call the server. `None` disables gRPC-Web.
    #[cfg(feature = "grpc-web")]
    pub(crate) web: Option<super::web::Origins>,
    #[cfg(feature = "grpc-connect")]
    pub(crate) connect: Option<super::connect::ConnectProtocol>,
    pub(crate) max_age: MaxAge,
    pub(crate) pending_connections: Arc<PendingConnections>,
    /// Limits the concurrent handshakes.
    pub(crate) handshakes: Arc<FairSemaphore>,
    /// Limits the connections that are served at once.
    pub(crate) places: Arc<FairSemaphore>,
    /// Limits the connections of clients that may not call any method.
    pub(crate) unknown_places: Arc<FairSemaphore>,
    /// Limits that the clients share.
    pub(crate) clients: Clients,
    /// Limits the log messages about refused connections.
    pub(crate) refused_connections: LogLimiter,
    /// Limits the log messages about refused calls.
    pub(crate) refused_calls: LogLimiter,
    /// Limits the log messages about unread responses.
    pub(crate) unread_responses: LogLimiter,
    drain: watch::Sender<Option<Instant>>,
    open: watch::Sender<usize>,
}

impl ServerState {
    pub(crate) fn new(
        router: Router,
        options: MessageOptions,
        tonic_services: HashMap<&'static str, Box<dyn TonicService>>,
        config: GrpcConfig,
    ) -> Self {
        let drain = watch::Sender::new(None);
        let places = FairSemaphore::new(config.max_connections);
        let inbound_bytes = Arc::clone(options.inbound_bytes());
        Self {
            clients: Clients::new(&config, Arc::clone(places.quota()), inbound_bytes),
            router: Arc::new(router.with_shutdown(Shutdown(drain.subscribe()))),
            options,
            tonic_services,
            config,
            #[cfg(feature = "grpc-web")]
            web: None,
            #[cfg(feature = "grpc-connect")]
            connect: None,
            max_age: MaxAge::default(),
            pending_connections: PendingConnections::of_process(),
            handshakes: FairSemaphore::new(config.max_handshakes.max(1)),
            places,
            unknown_places: FairSemaphore::new(MAX_UNKNOWN_CONNECTIONS),
            refused_connections: LogLimiter::new(),
            refused_calls: LogLimiter::new(),
            unread_responses: LogLimiter::new(),
            drain,
            open: watch::Sender::new(0),
        }
    }

    /// Returns the number of open connections.
    pub(crate) fn connections(&self) -> usize {
        *self.open.borrow()
    }

    /// Counts a connection as open until the guard is dropped.
    pub(crate) fn open(self: &Arc<Self>) -> OpenConnection {
        self.open.send_modify(|open| *open += 1);
        OpenConnection(Arc::clone(self))
    }

    /// Starts to drain all connections. Calls in flight are aborted at `until`.
    pub(crate) fn begin_drain(&self, until: Instant) {
        self.drain.send_if_modified(|drain| {
            let first = drain.is_none();
            drain.get_or_insert(until);
            first
        });
    }

    /// Waits until all connections are closed.
    pub(crate) async fn all_closed(&self) {
        let _ = self.open.subscribe().wait_for(|open| *open == 0).await;
    }

    /// Returns a receiver for the shutdown state: `None` while the server runs, and then the time at which calls in flight are aborted.
    pub(crate) fn drained(&self) -> watch::Receiver<Option<Instant>> {
        self.drain.subscribe()
    }

    /// Returns the standing of a client after its handshake. Returns `None` if no layer distinguishes the callers.
    pub(crate) fn standing(&self, peer: &Peer) -> Option<Standing> {
        match self.router.standing(peer) {
            // The layers of the router do not apply to tonic services, so everyone may call these.
            Some(Standing::Unknown) if !self.tonic_services.is_empty() => Some(Standing::Guest),
            standing => standing,
        }
    }

    /// Returns the accounts of a client after its handshake.
    pub(crate) fn accounts(&self, peer: &Peer) -> Arc<ClientAccounts> {
        self.clients.accounts(peer, self.standing(peer))
    }
}

impl fmt::Debug for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerState")
            .field("router", &self.router)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

/// An open connection.
pub(crate) struct OpenConnection(Arc<ServerState>);

impl OpenConnection {
    pub(crate) const fn shared(&self) -> &Arc<ServerState> {
        &self.0
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.open.send_modify(|open| *open -= 1);
    }
}

/// A tonic service of any type.
pub(crate) trait TonicService: Send + Sync {
    fn call(
        &self,
        request: http::Request<TonicBody>,
    ) -> BoxFuture<'static, http::Response<TonicBody>>;
}

impl<S> TonicService for S
where
    S: tower_service::Service<
            http::Request<TonicBody>,
            Response = http::Response<TonicBody>,
            Error = Infallible,
        > + Clone
        + Send
        + Sync
        + 'static,
    S::Future: Send,
{
    fn call(
        &self,
        request: http::Request<TonicBody>,
    ) -> BoxFuture<'static, http::Response<TonicBody>> {
        let mut service = self.clone();
        Box::pin(async move {
            let Ok(()) = std::future::poll_fn(|cx| service.poll_ready(cx)).await;
            let Ok(response) = tower_service::Service::call(&mut service, request).await;
            response
        })
    }
}

impl fmt::Debug for dyn TonicService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TonicService")
    }
}
