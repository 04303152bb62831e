//! An HTTP/2 client built on the `h2` crate. The tests write the gRPC headers and message prefixes themselves.

use std::net::SocketAddr;

use blixard_harness::net::soon;
use blixard_rpc::transport::grpc::GrpcHandle;
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use tokio::net::TcpStream;

/// An HTTP/2 connection to a server.
#[derive(Clone)]
pub(crate) struct Raw(pub(crate) SendRequest<Bytes>);

/// The complete response to a call.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    pub(crate) http: u16,
    pub(crate) head: HeaderMap,
    pub(crate) body: BytesMut,
    pub(crate) trailers: HeaderMap,
    pub(crate) reset: Option<h2::Reason>,
}

impl Reply {
    /// Returns the gRPC status code from the trailers, or from the headers of a response that consists of headers only.
    pub(crate) fn code(&self) -> Option<u32> {
        let blocks = [&self.head, &self.trailers];
        let status = blocks.iter().find_map(|block| block.get("grpc-status"))?;
        Some(status.to_str().unwrap().parse().unwrap())
    }

    pub(crate) fn message(&self) -> String {
        let blocks = [&self.head, &self.trailers];
        let message = blocks.iter().find_map(|block| block.get("grpc-message"));
        message.map_or_else(String::new, |text| text.to_str().unwrap().to_owned())
    }

    /// Checks that the call ended with HTTP status 200, the gRPC status `code` and a message that contains `says`.
    #[track_caller]
    pub(crate) fn check(&self, code: u32, says: &str) {
        assert_eq!((self.http, self.code()), (200, Some(code)), "{self:?}");
        assert!(
            self.message().contains(says),
            "the message does not contain {says:?}: {self:?}"
        );
        assert_eq!(self.head["content-type"], "application/grpc");
    }
}

impl Raw {
    pub(crate) async fn connect(server: &GrpcHandle) -> Self {
        Self::connect_to(server.local_addr().unwrap()).await
    }

    pub(crate) async fn connect_to(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.unwrap()).await
    }

    pub(crate) async fn over(stream: TcpStream) -> Self {
        let mut builder = h2::client::Builder::new();
        // Limits of the client are high, so that only the server refuses headers and unread streams do not block other streams.
        builder
            .max_header_list_size(1 << 20)
            .initial_connection_window_size(16 << 20);
        let (send, connection) = builder.handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self(send)
    }

    /// Sends the headers, the chunks and the end of the stream, and returns the response.
    pub(crate) async fn send(&self, request: Request<()>, chunks: &[&[u8]]) -> Reply {
        soon(async {
            let mut send = self.0.clone().ready().await.unwrap();
            let (response, mut stream) = send.send_request(request, chunks.is_empty()).unwrap();
            for (at, chunk) in chunks.iter().enumerate() {
                let last = at + 1 == chunks.len();
                let _ = stream.send_data(Bytes::copy_from_slice(chunk), last);
            }
            read(response).await
        })
        .await
    }

    /// Calls `method` with these messages.
    pub(crate) async fn call(&self, method: &str, messages: &[&[u8]]) -> Reply {
        let framed: BytesMut = messages
            .iter()
            .flat_map(|message| framed(message))
            .collect();
        self.send(request(method).body(()).unwrap(), &[&framed])
            .await
    }

    /// Checks that the server answers a valid call.
    pub(crate) async fn still_works(&self) {
        let reply = self.call("Echo", &[&bytes_value(b"honest")]).await;
        reply.check(0, "");
        assert_eq!(reply.body, framed(&bytes_value(b"honest")));
    }
}

/// Reads a response to its end.
pub(crate) async fn read(response: h2::client::ResponseFuture) -> Reply {
    let mut reply = Reply::default();
    let response = match response.await {
        Ok(response) => response,
        Err(error) => {
            reply.reset = error.reason();
            return reply;
        }
    };
    reply.http = response.status().as_u16();
    reply.head.clone_from(response.headers());
    let mut body = response.into_body();
    while let Some(chunk) = body.data().await {
        match chunk {
            Ok(chunk) => {
                let _ = body.flow_control().release_capacity(chunk.len());
                reply.body.extend_from_slice(&chunk);
            }
            Err(error) => {
                reply.reset = error.reason();
                return reply;
            }
        }
    }
    match body.trailers().await {
        Ok(trailers) => reply.trailers = trailers.unwrap_or_default(),
        Err(error) => reply.reset = error.reason(),
    }
    reply
}

/// Returns the headers of a valid call.
pub(crate) fn request(method: &str) -> http::request::Builder {
    Request::post(format!("http://localhost/raw.v1.Target/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
}

/// Returns an uncompressed message with its gRPC prefix.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    flagged(0, message)
}

/// Returns a message with its gRPC prefix, whose first byte is `flag`.
pub(crate) fn flagged(flag: u8, message: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(flag);
    out.put_u32(message.len() as u32);
    out.put_slice(message);
    out.freeze()
}

/// Encodes `data` as a `google.protobuf.BytesValue`.
pub(crate) fn bytes_value(data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(1, &data.to_vec(), &mut out);
    out
}
