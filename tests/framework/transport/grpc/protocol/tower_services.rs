//! Tower services in the router. A panic, a missed deadline or an endless body in such a service affects only its own call.

use std::{
    convert::Infallible,
    future::pending,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Router,
    transport::grpc::{GrpcHandle, GrpcServer},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body::Frame;
use tonic::{body::Body, server::NamedService};

use crate::transport::grpc::support::{
    frames::{END_HEADERS, Kind, Raw as Frames, block, call_headers, data, frame},
    raw::{Raw, framed, request},
    target::{Handlers, Subject, TargetServer},
};

const OK: u32 = 0;
const UNKNOWN: u32 = 2;
const DEADLINE_EXCEEDED: u32 = 4;
const INTERNAL: u32 = 13;

/// A Tower service whose methods are named after their behaviour.
#[derive(Clone)]
struct TowerService;

impl NamedService for TowerService {
    const NAME: &'static str = "raw.v1.Tower";
}

impl tower_service::Service<Request<Body>> for TowerService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let behavior = request.uri().path().rsplit('/').next().map(str::to_owned);
        Box::pin(async move {
            let body = match behavior.as_deref() {
                Some("Panic") => panic!("as asked: this panic is part of a test"),
                Some("Wait") => pending().await,
                Some("PanicLater") => ResponseBody::Panic,
                Some("Stall") => ResponseBody::Stall,
                Some("EmptyChunks") => ResponseBody::EmptyChunks(0),
                Some("EmptyEnd") => ResponseBody::EmptyEnd(false),
                Some("EndlessEmptyChunks") => ResponseBody::EndlessEmptyChunks,
                _ => ResponseBody::Pour,
            };
            let response = Response::builder().header("content-type", "application/grpc");
            Ok(response.body(Body::new(body)).unwrap())
        })
    }
}

/// A response body.
enum ResponseBody {
    Panic,
    Stall,
    Pour,
    /// Sends ten messages between hundreds of empty chunks, and then the status.
    EmptyChunks(u32),
    /// Sends one empty chunk, which ends the body.
    EmptyEnd(bool),
    EndlessEmptyChunks,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            Self::EmptyChunks(at) => {
                *at += 1;
                Poll::Ready(match at {
                    ..=3000 if *at % 300 == 0 => Some(Ok(Frame::data(framed(b"x")))),
                    ..=3300 => Some(Ok(Frame::data(Bytes::new()))),
                    3301 => {
                        let status = http::HeaderName::from_static("grpc-status");
                        let trailers = [(status, http::HeaderValue::from_static("0"))];
                        Some(Ok(Frame::trailers(trailers.into_iter().collect())))
                    }
                    _ => None,
                })
            }
            Self::EmptyEnd(done) => {
                let first = !std::mem::replace(done, true);
                Poll::Ready(first.then(|| Ok(Frame::data(Bytes::new()))))
            }
            Self::EndlessEmptyChunks => Poll::Ready(Some(Ok(Frame::data(Bytes::new())))),
            Self::Panic => panic!("as asked: this panic is part of a test"),
            Self::Stall => Poll::Pending,
            Self::Pour => Poll::Ready(Some(Ok(Frame::data(framed(b""))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::EmptyEnd(true))
    }
}

async fn serve() -> (GrpcHandle, Arc<Subject>) {
    let handlers = Handlers::default();
    let subject = Arc::clone(&handlers.0);
    let router = Router::new().add(TargetServer::new(handlers));
    let server = GrpcServer::new(router.add_tonic(TowerService));
    (server.bind("127.0.0.1:0").await.unwrap(), subject)
}

fn call(behavior: &str) -> http::request::Builder {
    request("").uri(format!("http://localhost/raw.v1.Tower/{behavior}"))
}

#[tokio::test]
async fn a_panic_ends_only_its_own_call() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let sibling = tokio::spawn({
        let raw = raw.clone();
        async move { raw.call("Wait", &[b""]).await }
    });
    soon(subject.on_start.notified()).await;
    for behavior in ["Panic", "PanicLater"] {
        let reply = raw
            .send(call(behavior).body(()).unwrap(), &[&framed(b"")])
            .await;
        reply.check(UNKNOWN, "panicked");
        assert!(!reply.message().contains("as asked"), "{reply:?}");
    }
    subject.release.send_replace(true);
    sibling.await.unwrap().check(OK, "");
}

#[tokio::test]
async fn deadlines_apply_to_tower_services() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    for behavior in ["Wait", "Stall", "Pour", "EndlessEmptyChunks"] {
        let call = call(behavior).header("grpc-timeout", "100m");
        let reply = raw.send(call.body(()).unwrap(), &[&framed(b"")]).await;
        reply.check(DEADLINE_EXCEEDED, "deadline");
    }
    let call = call("Wait").header("grpc-timeout", "soon");
    let reply = raw.send(call.body(()).unwrap(), &[&framed(b"")]).await;
    reply.check(INTERNAL, "grpc-timeout");
    raw.still_works().await;
}

/// Peers may close a connection, with all its calls, after about a hundred empty DATA frames.
#[tokio::test]
async fn empty_chunks_are_not_sent() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    for _ in 0..3 {
        let empty_chunks = call("EmptyChunks").body(()).unwrap();
        let reply = raw.send(empty_chunks, &[&framed(b"")]).await;
        reply.check(OK, "");
        assert_eq!(reply.body, framed(b"x").repeat(10));
    }
    raw.still_works().await;
    // Reads single frames, because HTTP/2 clients do not report empty DATA frames.
    let mut frames = Frames::connect(&server).await;
    for (stream, behavior, bytes) in [(1, "EmptyChunks", 60), (3, "EmptyEnd", 0)] {
        let path = format!("/raw.v1.Tower/{behavior}");
        let headers = call_headers("");
        let headers: Vec<_> = headers
            .iter()
            .map(|(name, value)| match &**name {
                ":path" => (&**name, &*path),
                name => (name, &**value),
            })
            .collect();
        let headers = frame(Kind::HEADERS, END_HEADERS, stream, &block(&headers));
        frames.send(&headers).await;
        frames.send(&data(stream, &framed(b""), true)).await;
        let mut sent = Vec::new();
        loop {
            let frame = frames.wait_for(|frame| frame.stream == stream).await;
            if frame.kind == Kind::DATA {
                sent.push(frame.payload.len());
            }
            if frame.ends_stream() {
                break;
            }
        }
        assert!(!sent.contains(&0), "{behavior}: {sent:?}");
        assert_eq!(sent.iter().sum::<usize>(), bytes, "{behavior}");
    }
}

/// Tonic ignores the query of the path.
#[tokio::test]
async fn a_method_name_with_a_query_is_unknown() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let call = Request::post("http://localhost/raw.v1.Tower/Pour?a=b")
        .header("content-type", "application/grpc");
    let reply = raw.send(call.body(()).unwrap(), &[&framed(b"")]).await;
    reply.check(12, "is not a path");
    assert_eq!(reply.head["blixard-not-accepted"], "1");
}
