//! [`ServerState`]: services, limits and shutdown state, which the connections of a server share.

use std::{collections::HashMap, convert::Infallible, fmt, sync::Arc};

use tonic::body::Body as TonicBody;

use super::{call::MessageOptions, shutdown::MaxAge};
use crate::transport::grpc::config::KeepAlive;
use crate::{
    admission::{
        Accounts, Admission, ClientGroup, FairSemaphore, MAX_UNKNOWN_CONNECTIONS, Open,
        PendingConnections, Quota, Quotas,
    },
    call::{Peer, Standing},
    dispatch::BoxFuture,
    observe::LogLimiter,
    server::Router,
    transport::grpc::config::{
        GrpcConfig, MAX_CALLS_OF_ONE_CERTIFICATE, MAX_UNREAD_BYTES, MIN_RESERVED_BYTES,
        MIN_RESERVED_CALLS, MIN_RESERVED_CONNECTIONS,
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
    pub(crate) admission: Admission,
    /// Limits the log messages about refused connections.
    pub(crate) refused_connections: LogLimiter,
    /// Limits the log messages about refused calls.
    pub(crate) refused_calls: LogLimiter,
    /// Limits the log messages about unread responses.
    pub(crate) unread_responses: LogLimiter,
}

impl ServerState {
    pub(super) fn max_silence(&self) -> std::time::Duration {
        KeepAlive::limit(self.config.keep_alive, self.router.max_silence)
    }

    pub(crate) fn new(
        router: Router,
        options: MessageOptions,
        tonic_services: HashMap<&'static str, Box<dyn TonicService>>,
        config: GrpcConfig,
    ) -> Self {
        let admission = Admission::new(Quotas {
            connections: Quota::new(config.max_connections, MIN_RESERVED_CONNECTIONS),
            calls: Quota::new(config.max_calls, MIN_RESERVED_CALLS),
            inbound_bytes: Arc::clone(options.inbound_bytes()),
            unread_bytes: Quota::new(MAX_UNREAD_BYTES, MIN_RESERVED_BYTES),
        });
        Self {
            router: Arc::new(router.with_shutdown(admission.shutdown())),
            admission,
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
            refused_connections: LogLimiter::new(),
            refused_calls: LogLimiter::new(),
            unread_responses: LogLimiter::new(),
        }
    }

    /// Shows the limits to inspection.
    pub(super) fn add_gauges(self: &Arc<Self>) {
        let Some(journal) = self.router.peers.as_ref().and_then(|it| it.journal()) else {
            return;
        };
        let this = Arc::downgrade(self);
        journal.add_gauges(move || {
            let this = this.upgrade()?;
            let Self {
                admission,
                config,
                handshakes,
                ..
            } = &*this;
            let is_address = |it: &ClientGroup| matches!(it, ClientGroup::Address(_));
            let of_identity = admission
                .places
                .most(|it| matches!(it, ClientGroup::Identity(_)));
            let of_connection = this.router.peers.as_ref()?.most_calls("grpc");
            Some(vec![
                ("GrpcConfig::max_connections", admission.places.gauge()),
                (
                    "GrpcConfig::max_connections_per_address",
                    (
                        admission.places.most(is_address),
                        config.max_connections_per_address,
                    ),
                ),
                (
                    "GrpcConfig::max_connections_per_identity",
                    (of_identity, config.max_connections_per_identity),
                ),
                (
                    "grpc::MAX_UNKNOWN_CONNECTIONS",
                    (admission.unknown_places.gauge().0, MAX_UNKNOWN_CONNECTIONS),
                ),
                (
                    "grpc::MAX_WAITING_CONNECTIONS",
                    this.pending_connections.gauge(),
                ),
                ("GrpcConfig::max_handshakes", handshakes.gauge()),
                (
                    "GrpcConfig::max_handshakes_per_address",
                    (
                        handshakes.most(is_address),
                        config.max_handshakes_per_address,
                    ),
                ),
                ("GrpcConfig::max_calls", admission.quotas.calls.gauge()),
                (
                    "GrpcConfig::max_calls_per_connection",
                    (of_connection, config.max_calls_per_connection as usize),
                ),
                (
                    "GrpcConfig::max_inbound_bytes",
                    admission.quotas.inbound_bytes.gauge(),
                ),
                (
                    "GrpcServer::max_unread_bytes",
                    admission.quotas.unread_bytes.gauge(),
                ),
            ])
        });
    }

    /// Counts a connection as open until the guard is dropped.
    pub(crate) fn open(self: &Arc<Self>) -> OpenConnection {
        OpenConnection {
            shared: Arc::clone(self),
            _open: self.admission.open(),
        }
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
    pub(crate) fn accounts(&self, peer: &Peer) -> Arc<Accounts> {
        let standing = self.standing(peer);
        let max_calls = match standing {
            Some(_) => usize::MAX,
            None => max_calls_of_certificate(self.config.max_calls),
        };
        self.admission
            .accounts(ClientGroup::of(peer), standing, max_calls)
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
pub(crate) struct OpenConnection {
    shared: Arc<ServerState>,
    _open: Open,
}

impl OpenConnection {
    pub(crate) const fn shared(&self) -> &Arc<ServerState> {
        &self.shared
    }
}

/// Returns the limit of one certificate on a server without roles that takes `all` calls.
const fn max_calls_of_certificate(all: usize) -> usize {
    if all > MAX_CALLS_OF_ONE_CERTIFICATE {
        all / 2
    } else {
        usize::MAX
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

#[cfg(test)]
mod tests {
    #[test]
    fn one_certificate_may_hold_half_of_many_calls() {
        let limits =
            [100, 16_384, 16_386, 65_536].map(|all| super::max_calls_of_certificate(all).min(all));
        assert_eq!(limits, [100, 16_384, 8193, 32_768]);
    }
}
