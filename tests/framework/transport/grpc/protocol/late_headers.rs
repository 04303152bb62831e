//! Servers that send no response headers before their first message, as gRPC servers in many languages do. A bidirectional call works
//! whether the client or the server sends the first message.

use std::net::SocketAddr;

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, ResponseMetadata, Result, Streaming, iroh_service,
    transport::grpc::{Grpc, GrpcConnector},
};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Response};
use tokio::net::TcpListener;

use crate::transport::grpc::support::raw::{bytes_value, framed};

#[iroh_service(package = "late.v1")]
trait Late {
    async fn talk(&self, words: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
    async fn pour(&self, word: Bytes) -> Result<Streaming<Bytes>>;
}

/// Starts a server on the `h2` crate that sends nothing until it has received the message `hello`, and then echoes. It refuses every other
/// first message.
async fn serve() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Some(Ok((request, respond))) = connection.accept().await {
                    tokio::spawn(answer(request.into_body(), respond));
                }
            });
        }
    });
    address
}

async fn answer(mut requests: h2::RecvStream, mut respond: h2::server::SendResponse<Bytes>) {
    let hello = framed(&bytes_value(b"hello"));
    let mut heard = BytesMut::new();
    while heard.len() < hello.len() {
        let Some(Ok(chunk)) = requests.data().await else {
            return;
        };
        heard.extend_from_slice(&chunk);
    }
    let head = Response::builder()
        .header("content-type", "application/grpc")
        .header("heard", "hello");
    if heard != hello {
        let head = head.header("grpc-status", "7").body(()).unwrap();
        respond.send_response(head, true).unwrap();
        return;
    }
    let mut stream = respond
        .send_response(head.body(()).unwrap(), false)
        .unwrap();
    stream.send_data(heard.freeze(), false).unwrap();
    while let Some(Ok(chunk)) = requests.data().await {
        stream.send_data(chunk, false).unwrap();
    }
    let ok = HeaderMap::from_iter([(
        http::HeaderName::from_static("grpc-status"),
        "0".parse().unwrap(),
    )]);
    stream.send_trailers(ok).unwrap();
}

/// Runs a test over our connection and over tonic's channel.
async fn both(test: impl AsyncFn(LateClient)) {
    let address = serve().await;
    let dialled = GrpcConnector::new().dial(&address.into()).await.unwrap();
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
    let tonics = Grpc::new(endpoint.connect().await.unwrap());
    for channel in [Channel::new(dialled), Channel::new(tonics)] {
        test(LateClient::new(channel)).await;
    }
}

#[tokio::test]
async fn a_bidirectional_call_starts_before_its_first_message() {
    both(async |client| {
        let seen = ResponseMetadata::new();
        let client = client.with(CallOptions::new().capture(&seen));
        let (sender, words) = Streaming::strict_channel(1);
        let mut heard = soon(client.talk(words)).await.unwrap();
        assert!(
            seen.headers().is_empty(),
            "the server has sent no headers yet"
        );
        for word in ["hello", "again"] {
            sender.send(word.into()).await.unwrap();
            assert_eq!(soon(heard.next()).await.unwrap().unwrap(), word);
            assert_eq!(seen.headers().get("heard"), Some("hello"));
        }
        sender.finish();
        assert!(soon(heard.next()).await.is_none());
    })
    .await;
}

#[tokio::test]
async fn a_later_error_arrives_in_the_response_stream() {
    both(async |client| {
        let (sender, words) = Streaming::strict_channel(1);
        let mut heard = soon(client.talk(words)).await.unwrap();
        sender.send("what?".into()).await.unwrap();
        let status = soon(heard.next()).await.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
        assert!(soon(heard.next()).await.is_none());
        soon(sender.closed()).await;
    })
    .await;
}

#[tokio::test]
async fn a_complete_request_waits_for_the_response_headers() {
    both(async |client| {
        let words = || Streaming::from_iter([Bytes::from_static(b"what?")]);
        // The call itself returns the error, as on every transport.
        let status = soon(client.talk(words())).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
        let status = soon(client.pour("what?".into())).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
        let poured = soon(client.pour("hello".into())).await.unwrap();
        assert_eq!(soon(poured.collect()).await.unwrap(), ["hello"]);
    })
    .await;
}
