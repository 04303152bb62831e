//! [`Tunnel`]: carries a WebSocket between a client and a route.
//!
//! Libraries for WebSockets take the connection from hyper's `OnUpgrade`. The socket itself would leave the limits and the shutdown of the
//! server, and a stream of `h2` has no such value. So the route gets one end of a pipe, and the server copies the bytes.

use std::{
    convert::Infallible,
    future::{pending, ready},
    io, mem,
    sync::OnceLock,
};

use futures_util::{StreamExt as _, TryStreamExt as _};
use h2::ext::Protocol;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{CONNECTION, CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE},
};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy_buf, duplex, split};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::body::Body;

pub(super) struct Tunnel {
    pipe: DuplexStream,
    /// The bytes of a client over HTTP/2.
    from_client: Option<Body>,
}

impl Tunnel {
    /// Prepares a request that asks for a WebSocket. The route sees one over HTTP/2 (RFC 8441) in the form of HTTP/1.1.
    pub(super) async fn for_request(request: &mut Request<Body>) -> io::Result<Option<Self>> {
        let mut from_client = None;
        let protocol = request.extensions().get::<Protocol>();
        if protocol.is_some_and(|name| name.as_str() == "websocket") {
            (*request.method_mut(), *request.version_mut()) = (Method::GET, Version::HTTP_11);
            let headers = [
                (CONNECTION, "upgrade"),
                (UPGRADE, "websocket"),
                (SEC_WEBSOCKET_KEY, "AAAAAAAAAAAAAAAAAAAAAA=="),
            ];
            let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
            request.headers_mut().extend(headers);
            from_client = Some(mem::take(request.body_mut()));
        } else if !request.headers().contains_key(UPGRADE) {
            return Ok(None);
        }
        // Only a connection of hyper creates an `OnUpgrade`, so the pipe begins with a handshake of its own.
        let ((mut pipe, far), upgrade) = (duplex(PIPE_BYTES), OnceLock::new());
        pipe.write_all(b"GET / HTTP/1.1\r\nupgrade: pipe\r\n\r\n")
            .await?;
        let accept = service_fn(|request| {
            upgrade.get_or_init(|| hyper::upgrade::on(request));
            let mut response = Response::new(String::new());
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            ready(Ok::<_, Infallible>(response))
        });
        let handshake = http1::Builder::new().serve_connection(TokioIo::new(far), accept);
        handshake.with_upgrades().await.map_err(io::Error::other)?;
        // The whole answer is in the pipe, so one read removes it.
        let _answer_bytes = pipe.read(&mut [0; 256]).await?;
        let upgrade = upgrade.into_inner().ok_or(io::ErrorKind::InvalidData)?;
        request.extensions_mut().insert(upgrade);
        Ok(Some(Self { pipe, from_client }))
    }

    /// Connects the client after the route has accepted it. Over HTTP/1.1, it also returns the pipe, which replaces the connection. The tunnel ends when the server begins to shut down.
    pub(super) fn open(
        self,
        mut response: Response<Body>,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> (Response<Body>, Option<DuplexStream>) {
        let Some(from_client) = self.from_client else {
            return (response, Some(self.pipe));
        };
        let (from_route, mut to_route) = split(self.pipe);
        let upload = async move {
            let bytes = from_client.into_data_stream().map_err(io::Error::other);
            let _ = copy_buf(&mut StreamReader::new(bytes), &mut to_route).await;
            let _ = to_route.shutdown().await;
            pending::<()>().await;
        };
        let frames = ReaderStream::new(from_route).map_ok(Frame::data);
        *response.status_mut() = StatusCode::OK;
        for name in [CONNECTION, CONTENT_LENGTH, UPGRADE, SEC_WEBSOCKET_ACCEPT] {
            response.headers_mut().remove(name);
        }
        let response = response.map(|_| {
            Body::new(StreamBody::new(
                frames.take_until(upload).take_until(shutdown),
            ))
        });
        (response, None)
    }
}

/// Bytes that the pipe holds in each direction.
const PIPE_BYTES: usize = 64 * 1024;
