//! [`ServerState`]: services, limits and shutdown state, which the connections of a server share.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use super::{call::MessageOptions, shutdown::MaxAge};
use crate::{
    platform::text::LogLimiter,
    server::{
        Router,
        admission::{Admission, ClientGroup, FairSemaphore, PendingConnections},
    },
    transport::{
        grpc::config::{GrpcConfig, KeepAlive},
        link::Services,
    },
};

/// State that the connections of a server share.
pub(crate) struct ServerState {
    pub(crate) router: Arc<Router>,
    pub(crate) options: MessageOptions,

    pub(crate) config: GrpcConfig,
    /// Origins of the web pages that may call the server. `None` disables gRPC-Web.
    #[cfg(feature = "grpc-web")]
    pub(crate) web: Option<crate::transport::web::Origins>,
    #[cfg(feature = "grpc-connect")]
    pub(crate) connect: Option<super::connect::ConnectProtocol>,
    #[cfg(feature = "grpc-connect")]
    pub(crate) routes: Option<crate::transport::web::Routes>,
    #[cfg(feature = "grpc-connect")]
    pub(super) has_tls: bool,
    pub(crate) max_age: MaxAge,
    pub(crate) pending_connections: Arc<PendingConnections>,
    /// Limits the concurrent handshakes.
    pub(crate) handshakes: Arc<FairSemaphore>,
    pub(crate) admission: Admission,
    /// The services in the hello of a link.
    pub(super) services: OnceLock<Services>,
    /// Limits the log messages about refused connections.
    pub(crate) refused_connections: LogLimiter,
}

impl ServerState {
    #[allow(clippy::unused_self, reason = "routes are a feature")]
    pub(super) const fn has_routes(&self) -> bool {
        cfg_select! {
            feature = "grpc-connect" => self.routes.is_some(),
            _ => false,
        }
    }

    pub(super) fn max_silence(&self) -> std::time::Duration {
        KeepAlive::limit(self.config.keep_alive, self.router.max_silence)
    }

    pub(crate) fn new(
        router: Router,
        options: MessageOptions,
        config: GrpcConfig,
        max_unread_bytes: usize,
    ) -> Self {
        let (admission, router) = router.with_admission(config.limits(max_unread_bytes));
        options.fit(&router.shared.memory);
        Self {
            router,
            admission,
            services: OnceLock::new(),
            options,
            config,
            #[cfg(feature = "grpc-web")]
            web: None,
            #[cfg(feature = "grpc-connect")]
            connect: None,
            #[cfg(feature = "grpc-connect")]
            routes: None,
            #[cfg(feature = "grpc-connect")]
            has_tls: false,
            max_age: MaxAge::default(),
            pending_connections: PendingConnections::of_process(),
            handshakes: FairSemaphore::new(config.max_handshakes.max(1)),
            refused_connections: LogLimiter::new(),
        }
    }

    /// Shows the limits to inspection.
    pub(super) fn add_gauges(self: &Arc<Self>) {
        self.router.add_gauges(self, |this| {
            let most = this
                .handshakes
                .most(|group| matches!(group, ClientGroup::Address(_)));
            let handshakes = vec![
                (
                    "grpc::MAX_WAITING_CONNECTIONS",
                    this.pending_connections.gauge(),
                ),
                ("GrpcConfig::max_handshakes", this.handshakes.gauge()),
                (
                    "GrpcConfig::max_handshakes_per_address",
                    (most, this.config.max_handshakes_per_address),
                ),
            ];
            (&this.router, &this.admission, handshakes)
        });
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
