//! [`Callers`]: passes an [`HttpCaller`] to the handlers of a connection.

use std::{
    any::Any,
    sync::{Arc, OnceLock},
};

use http::{HeaderMap, HeaderValue, Uri, header::HOST};
use tonic::transport::server::{self as tonic_server, Connected};

#[cfg(unix)]
use crate::transport::stream::unix_socket;
use crate::{
    call::{Arrival, HttpCaller, Peer},
    transport::{
        grpc::{protocol::headers::find, socket::Rewind},
        local::GivenStream,
    },
};

/// Describes the caller to the calls on one connection.
pub(crate) struct Callers {
    pub(super) socket: HttpCaller,
    base: Arrival,
    /// Most clients send the same headers with each call. These calls share the first value.
    first: OnceLock<Arc<Arrival>>,
}

impl Callers {
    pub(crate) const fn new(socket: HttpCaller, base: Arrival) -> Self {
        Self {
            socket,
            base,
            first: OnceLock::new(),
        }
    }

    #[inline]
    pub(super) fn arrival(
        &self,
        uri: &Uri,
        block: &HeaderMap,
        user_agent: Option<&HeaderValue>,
    ) -> Arc<Arrival> {
        let authority = uri
            .authority()
            .map(|it| it.as_str().as_bytes())
            .or_else(|| find(block, &HOST).map(HeaderValue::as_bytes));
        let user_agent = user_agent.map(HeaderValue::as_bytes);
        let create = || {
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            let caller = HttpCaller {
                authority: authority.map(text),
                user_agent: user_agent.map(text),
                ..self.socket.clone()
            };
            Arc::new(Arrival {
                http: Some(caller),
                ..self.base.clone()
            })
        };
        let first = self.first.get_or_init(create);
        let is_same = first.http.as_ref().is_some_and(|first| {
            first.authority.as_ref().map(String::as_bytes) == authority
                && first.user_agent.as_ref().map(String::as_bytes) == user_agent
        });
        if is_same { Arc::clone(first) } else { create() }
    }
}

/// Describes the client of an accepted socket.
pub(super) fn of_socket(io: &dyn Any, peer: &Peer) -> HttpCaller {
    let given = GivenStream::of(io);
    let io = given.map_or(io, |it| it);
    let mut for_tonic = http::Extensions::new();
    if let Peer::Address(address) = peer {
        let local_addr = io
            .downcast_ref::<tokio::net::TcpStream>()
            .and_then(|it| it.local_addr().ok());
        for_tonic.insert(tonic_server::TcpConnectInfo {
            local_addr,
            remote_addr: Some(*address),
        });
    }
    #[cfg(unix)]
    if let Some(stream) = unix_socket(io) {
        for_tonic.insert(stream.connect_info());
    }
    let caller = of_extensions(&for_tonic);
    HttpCaller {
        for_tonic: Some(Arc::new(for_tonic)),
        is_irreplaceable: given.is_some(),
        ..caller
    }
}

/// Adds the certificates of the client.
#[cfg(feature = "grpc-tls")]
pub(super) fn with_tls<I>(
    mut caller: HttpCaller,
    stream: &tokio_rustls::server::TlsStream<Rewind<I>>,
) -> HttpCaller {
    if let Some(extensions) = caller.for_tonic.as_mut().and_then(Arc::get_mut) {
        let mut tls = stream.connect_info();
        extensions.get().inspect(|it| tls.get_mut().clone_from(it));
        extensions.insert(tls);
    }
    caller
}

/// tonic creates a `TlsConnectInfo` only from a stream with this trait.
impl<I> Connected for Rewind<I> {
    type ConnectInfo = tonic_server::TcpConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        Self::ConnectInfo {
            local_addr: None,
            remote_addr: None,
        }
    }
}

/// Describes a client by the values that tonic's server gives a request.
pub(super) fn of_extensions(extensions: &http::Extensions) -> HttpCaller {
    let tcp = extensions.get::<tonic_server::TcpConnectInfo>();
    #[cfg(feature = "grpc-tls")]
    let tcp = tcp.or_else(|| extensions.get().map(tonic_server::TlsConnectInfo::get_ref));
    HttpCaller {
        address: tcp.and_then(|it| it.remote_addr),
        #[cfg(unix)]
        unix_credentials: extensions
            .get::<tonic_server::UdsConnectInfo>()
            .and_then(|it| it.peer_cred),
        ..HttpCaller::default()
    }
}
