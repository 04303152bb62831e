//! [`Received`]: admits a request that another HTTP server has received, for `GrpcService` and `MountedServer` alike.

use std::sync::LazyLock;

use tonic::transport::server::TcpConnectInfo;

use super::{
    call::{Admitted, MessageOptions},
    caller::{self, Callers},
};
use crate::{
    call::{Arrival, CallMemory, Charge, Peer, Terminal},
    message::Priority,
    server::{Router, admission::InboundMemory},
};

/// The caller of a request, and the decision about its call. The other server owns the connection, so the call has no session.
pub(super) struct Received {
    pub(super) peer: Peer,
    pub(super) callers: Callers,
    pub(super) admitted: Admitted,
}

impl Received {
    /// `router` is the terminal, if that is a router.
    pub(super) fn new<B>(
        terminal: &dyn Terminal,
        router: Option<&Router>,
        options: &MessageOptions,
        request: &http::Request<B>,
    ) -> Self {
        let peer = peer(request.extensions());
        let method = terminal.resolve(request.uri().path());
        // Only the clients of tonic set this extension. Their requests are the program's own.
        let is_own = request
            .extensions()
            .get::<tonic::GrpcMethod<'static>>()
            .is_some();
        let allowance = (!is_own).then(|| {
            let memory = router.map_or(&*MEMORY, |router| &router.shared.memory);
            memory.total.fit(terminal.size_limits().message_bytes());
            options.fit(memory);
            let standing = router.and_then(|router| router.standing(&peer));
            std::sync::Arc::new(memory.allowance(&peer, standing, false))
        });
        let is_critical = method.is_some_and(|method| {
            method.priority == Priority::Critical
                && router.is_none_or(|router| router.permits(&peer, method.path))
        });
        let memory = allowance
            .as_ref()
            .map(|allowance| CallMemory::new(Charge::new(allowance, is_critical), 0));
        let admitted = Admitted::new(method, memory.transpose());
        let callers = Callers::new(
            caller::of_extensions(request.extensions()),
            Arrival {
                peer: Some(peer.clone()),
                memory: allowance,
                ..router.map(Router::arrival).unwrap_or_default()
            },
        );
        Self {
            peer,
            callers,
            admitted,
        }
    }
}

/// Returns the peer from the request extensions that tonic's server sets.
fn peer(extensions: &http::Extensions) -> Peer {
    if let Some(peer) = extensions.get::<Peer>() {
        return peer.clone();
    }
    #[cfg(feature = "grpc-tls")]
    if let Some(tls) = extensions.get::<tonic::transport::server::TlsConnectInfo<TcpConnectInfo>>()
        && let Some(peer) =
            crate::transport::grpc::tls::peer(tls.peer_certs().as_deref().map(Vec::as_slice))
    {
        return peer;
    }
    extensions
        .get::<TcpConnectInfo>()
        .and_then(TcpConnectInfo::remote_addr)
        .map_or(Peer::Unknown, Peer::Address)
}

/// The total of all services that have no router.
static MEMORY: LazyLock<InboundMemory> = LazyLock::new(InboundMemory::default);
