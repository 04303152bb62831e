//! Status codes of calls that the server ends without a gRPC status: by a stream reset, by closing the connection, or by an HTTP status
//! alone. The code is the same for all shapes of calls, at every phase of the response, with and without a deadline.

use std::{net::SocketAddr, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, Result, Router, Status, Streaming, iroh_service,
    transport::grpc::{Grpc, GrpcConnector, GrpcServer},
};
use bytes::Bytes;
use futures_util::future::join_all;
use h2::{Reason, server::SendResponse};
use http::{HeaderMap, Response};
use tokio::{net::TcpListener, sync::mpsc, time::Instant};
use tokio_stream::wrappers::TcpListenerStream;

use crate::transport::grpc::support::raw::{Raw, framed};

#[iroh_service(package = "reset.v1")]
trait Reset {
    async fn one(&self) -> Result<Bytes>;
    async fn pour(&self) -> Result<Streaming<Bytes>>;
    async fn gather(&self, items: Streaming<Bytes>) -> Result<Bytes>;
    async fn talk(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
}

/// Part of the response that the server sends before it ends the call.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Nothing,
    Headers,
    Message,
}

const PHASES: [Phase; 3] = [Phase::Nothing, Phase::Headers, Phase::Message];

/// Starts a server on the `h2` crate. The metadata of a call say how the server ends the call.
async fn serve() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.unwrap();
                let mut streams = Vec::new();
                while let Some(Ok((request, respond))) = connection.accept().await {
                    let headers = request.headers().clone();
                    if let Some(status) = number(&headers, "http") {
                        answer_http(respond, status, &headers);
                        continue;
                    }
                    // The server keeps the request bodies, because dropping a body resets its stream.
                    streams.push(request.into_body());
                    if let Some(reason) = number(&headers, "go-away") {
                        // The part of the response sent so far leaves together with the GOAWAY frame.
                        let kept = begin(respond, &headers);
                        connection.abrupt_shutdown(reason.into());
                        let _ = std::future::poll_fn(|cx| connection.poll_closed(cx)).await;
                        drop(kept);
                        return;
                    }
                    tokio::spawn(end(respond, headers));
                }
            });
        }
    });
    address
}

/// Sends early hints (103), which are not a response yet, then this HTTP status with a page, and a gRPC status in the trailers if the
/// metadata ask for it.
fn answer_http(mut respond: SendResponse<Bytes>, status: u32, headers: &HeaderMap) {
    let hints = Response::builder().status(103).body(()).unwrap();
    respond.send_informational(hints).unwrap();
    let mut head = Response::builder().status(status as u16);
    if let Some(grpc) = headers.get("grpc") {
        head = head.header("grpc-status", grpc);
        respond.send_response(head.body(()).unwrap(), true).unwrap();
        return;
    }
    head = head.header("content-type", "text/html");
    let mut stream = respond
        .send_response(head.body(()).unwrap(), false)
        .unwrap();
    let behind = headers.get("behind");
    stream.send_data("<html>".into(), behind.is_none()).unwrap();
    if let Some(grpc) = behind {
        let name = http::HeaderName::from_static("grpc-status");
        let trailers = HeaderMap::from_iter([(name, grpc.clone())]);
        stream.send_trailers(trailers).unwrap();
    }
}

fn number(headers: &HeaderMap, name: &str) -> Option<u32> {
    headers.get(name)?.to_str().unwrap().parse().ok()
}

fn head() -> http::response::Builder {
    Response::builder().header("content-type", "application/grpc")
}

enum Begun {
    Not(SendResponse<Bytes>),
    Answer(h2::SendStream<Bytes>),
}

fn begin(mut respond: SendResponse<Bytes>, headers: &HeaderMap) -> Begun {
    let phase = number(headers, "after").unwrap();
    if phase == Phase::Nothing as u32 {
        return Begun::Not(respond);
    }
    let head = head().body(()).unwrap();
    let mut stream = respond.send_response(head, false).unwrap();
    if phase == Phase::Message as u32 {
        stream.send_data(framed(b""), false).unwrap();
    }
    Begun::Answer(stream)
}

/// Resets the stream with the reason in the metadata, at once or when the time-out of the call ends.
async fn end(respond: SendResponse<Bytes>, headers: HeaderMap) {
    let mut begun = begin(respond, &headers);
    if headers.contains_key("at-the-deadline") {
        // The client sends time-outs below 100 ms in nanoseconds.
        let timeout = headers["grpc-timeout"].to_str().unwrap();
        let ns = timeout.strip_suffix('n').unwrap().parse().unwrap();
        tokio::time::sleep(Duration::from_nanos(ns)).await;
    }
    let reason = number(&headers, "reason").unwrap().into();
    match &mut begun {
        Begun::Not(respond) => respond.send_reset(reason),
        Begun::Answer(stream) => stream.send_reset(reason),
    }
}

/// Returns channels over our connection and over tonic's channel.
async fn channels(address: SocketAddr) -> [Channel; 2] {
    let dialled = GrpcConnector::new().dial(&address.into()).await.unwrap();
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap();
    let tonics = Grpc::new(endpoint.connect().await.unwrap());
    [Channel::new(dialled), Channel::new(tonics)]
}

/// Makes one call of each shape, and returns their statuses.
async fn ends(client: &ResetClient) -> Vec<Status> {
    async fn end(stream: Result<Streaming<Bytes>>) -> Status {
        match stream {
            Err(status) => status,
            Ok(stream) => stream.collect().await.unwrap_err(),
        }
    }
    /// Returns a request stream that is still open when the call ends.
    fn open() -> Streaming<Bytes> {
        let pending = futures_util::stream::pending();
        Streaming::new(futures_util::StreamExt::chain(
            futures_util::stream::iter([Ok(Bytes::new())]),
            pending,
        ))
    }
    vec![
        soon(client.one()).await.unwrap_err(),
        soon(async { end(client.pour().await).await }).await,
        soon(client.gather(open())).await.unwrap_err(),
        soon(async { end(client.talk(open()).await).await }).await,
    ]
}

#[tokio::test]
async fn a_reset_has_the_documented_code_in_every_phase() {
    let address = serve().await;
    for (reason, code) in [
        (Reason::NO_ERROR, Code::Internal),
        (Reason::PROTOCOL_ERROR, Code::Internal),
        (Reason::INTERNAL_ERROR, Code::Internal),
        (Reason::FLOW_CONTROL_ERROR, Code::Internal),
        (Reason::SETTINGS_TIMEOUT, Code::Internal),
        (Reason::FRAME_SIZE_ERROR, Code::Internal),
        (Reason::REFUSED_STREAM, Code::Unavailable),
        (Reason::CANCEL, Code::Cancelled),
        (Reason::COMPRESSION_ERROR, Code::Internal),
        (Reason::CONNECT_ERROR, Code::Internal),
        (Reason::ENHANCE_YOUR_CALM, Code::ResourceExhausted),
        (Reason::INADEQUATE_SECURITY, Code::PermissionDenied),
    ] {
        // A new connection for each reason, because HTTP/2 closes a connection with too many reset streams.
        for channel in channels(address).await {
            for after in PHASES {
                let options = CallOptions::new()
                    .metadata("after", (after as u32).to_string())
                    .metadata("reason", u32::from(reason).to_string());
                // A reset long before the deadline does not count as an exceeded deadline.
                let timed = options.clone().deadline(Duration::from_secs(60));
                for options in [options, timed] {
                    let client = ResetClient::new(channel.clone()).with(options);
                    for status in ends(&client).await {
                        let got = status.code();
                        assert_eq!(got, code, "{reason:?} after {after:?}: {status:?}");
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn a_reset_at_the_deadline_is_deadline_exceeded() {
    for channel in channels(serve().await).await {
        for after in PHASES {
            let options = CallOptions::new()
                .metadata("after", (after as u32).to_string())
                .metadata("reason", "8")
                .metadata("at-the-deadline", "")
                .deadline(Duration::from_millis(40));
            let client = ResetClient::new(channel.clone()).with(options);
            // The timers of the server and the client end at about the same time, so either side may end the call first.
            for statuses in join_all((0..20).map(|_| ends(&client))).await {
                for status in statuses {
                    let code = status.code();
                    assert_eq!(code, Code::DeadlineExceeded, "after {after:?}: {status:?}");
                }
            }
        }
    }
}

/// The transport maps a reset at the deadline by itself, without the timer of the generated client.
#[tokio::test]
async fn the_transport_alone_tells_the_deadline_from_a_cancellation() {
    use blixard_rpc::{
        Dispatch as _,
        call::{Body, Request},
        codec::Codec,
    };

    for channel in channels(serve().await).await {
        for after in PHASES {
            let method = ResetService::descriptor().method("One").unwrap();
            let mut request = Request::new(method, Codec::Protobuf, Body::one(Bytes::new()));
            let mut put = |key, value: String| request.metadata.append(key, value).unwrap();
            put("after", (after as u32).to_string());
            put("reason", "8".to_owned());
            put("at-the-deadline", String::new());
            request.deadline = Some(Instant::now() + Duration::from_millis(40));
            let status = soon(channel.dispatch(request)).await.unwrap_err();
            assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
        }
    }
}

#[tokio::test]
async fn a_connection_that_goes_away_with_an_error_is_unavailable() {
    let address = serve().await;
    for reason in [
        Reason::NO_ERROR,
        Reason::PROTOCOL_ERROR,
        Reason::INTERNAL_ERROR,
        Reason::CANCEL,
        Reason::ENHANCE_YOUR_CALM,
    ] {
        for after in PHASES {
            for (at, deadline) in [(0, None), (1, None), (0, Some(60)), (1, Some(60))] {
                // Each call ends its connection, and needs a new one.
                let [ours, tonics] = channels(address).await;
                let mut options = CallOptions::new()
                    .metadata("after", (after as u32).to_string())
                    .metadata("go-away", u32::from(reason).to_string());
                if let Some(deadline) = deadline {
                    options = options.deadline(Duration::from_secs(deadline));
                }
                let client = ResetClient::new([ours, tonics][at].clone()).with(options);
                let status = soon(async {
                    match client.pour().await {
                        Err(status) => status,
                        Ok(stream) => stream.collect().await.unwrap_err(),
                    }
                })
                .await;
                assert_eq!(
                    (status.code(), status.was_accepted()),
                    (Code::Unavailable, true),
                    "{reason:?} after {after:?}: {status:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn http_statuses_have_the_documented_code() {
    let address = serve().await;
    for (http, grpc, code) in [
        (400, None, Code::Internal),
        (401, None, Code::Unauthenticated),
        (403, None, Code::PermissionDenied),
        (404, None, Code::Unimplemented),
        (429, None, Code::Unavailable),
        (502, None, Code::Unavailable),
        (503, None, Code::Unavailable),
        (504, None, Code::Unavailable),
        (200, None, Code::Unknown),
        (302, None, Code::Unknown),
        (500, None, Code::Unknown),
        // A gRPC status takes precedence over the HTTP status.
        (503, Some(("grpc", "5")), Code::NotFound),
        (503, Some(("behind", "5")), Code::NotFound),
    ] {
        for channel in channels(address).await {
            let mut options = CallOptions::new()
                .metadata("http", http.to_string())
                .deadline(Duration::from_secs(60));
            if let Some((name, grpc)) = grpc {
                options = options.metadata(name, grpc);
            }
            let client = ResetClient::new(channel).with(options);
            for status in ends(&client).await {
                assert_eq!(status.code(), code, "HTTP {http}: {status:?}");
            }
        }
    }
}

/// A one-way call has no caller that could cancel it.
#[tokio::test]
async fn a_one_way_call_that_is_not_answered_ends_at_its_deadline() {
    #[iroh_service(package = "reset.v1")]
    trait Tell {
        #[rpc(oneway)]
        async fn tell(&self);
    }

    for over_tonic in [false, true] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut connection = h2::server::handshake(stream).await.unwrap();
            let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
            std::future::poll_fn(|cx| {
                let _ = connection.poll_closed(cx);
                respond.poll_reset(cx)
            })
            .await
        });
        let channel = if over_tonic {
            let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
            Channel::new(Grpc::new(endpoint.unwrap().connect().await.unwrap()))
        } else {
            Channel::new(GrpcConnector::new().dial(&address.into()).await.unwrap())
        };
        let options = CallOptions::new().deadline(Duration::from_millis(40));
        soon(TellClient::new(channel.clone()).with(options).tell()).await;
        assert_eq!(soon(server).await.unwrap().unwrap(), Reason::CANCEL);
    }
}

/// A reset request stream is incomplete, even with the reason `NO_ERROR`.
#[tokio::test]
async fn requests_that_are_reset_are_not_complete() {
    struct Counting(mpsc::UnboundedSender<bool>);

    /// Reports when the handler ends, with `true` if it has read all requests.
    struct Ended(mpsc::UnboundedSender<bool>, bool);

    impl Drop for Ended {
        fn drop(&mut self) {
            let _ = self.0.send(self.1);
        }
    }

    impl Reset for Counting {
        async fn one(&self) -> Result<Bytes> {
            Ok(Bytes::new())
        }
        async fn pour(&self) -> Result<Streaming<Bytes>> {
            Ok(Streaming::empty())
        }
        async fn gather(&self, mut items: Streaming<Bytes>) -> Result<Bytes> {
            let mut ended = Ended(self.0.clone(), false);
            while let Some(item) = items.next().await {
                item?;
            }
            ended.1 = true;
            Ok(Bytes::new())
        }
        async fn talk(&self, _: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
            Ok(Streaming::empty())
        }
    }

    let (ended, mut ends) = mpsc::unbounded_channel();
    let router = Router::new().add(ResetServer::new(Counting(ended.clone())));
    let ours = GrpcServer::new(router).bind("127.0.0.1:0").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tonics = listener.local_addr().unwrap();
    let server = tonic::transport::Server::builder().add_service(ResetServer::new(Counting(ended)));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    for address in [ours.local_addr().unwrap(), tonics] {
        let mut raw = Raw::connect_to(address).await;
        for reset in [None, Some(Reason::NO_ERROR), Some(Reason::CANCEL)] {
            let request = http::Request::post("http://localhost/reset.v1.Reset/Gather")
                .header("content-type", "application/grpc");
            let request = request.body(()).unwrap();
            let (response, mut stream) = raw.0.send_request(request, false).unwrap();
            stream.send_data(framed(b""), reset.is_none()).unwrap();
            // Gives the handler time to start and to wait for requests.
            tokio::time::sleep(Duration::from_millis(50)).await;
            if let Some(reason) = reset {
                stream.send_reset(reason);
            }
            let complete = soon(ends.recv()).await.unwrap();
            assert_eq!(complete, reset.is_none(), "{reset:?}");
            drop(response);
        }
    }
}
