//! `#[rpc(deadline)]`: the server applies this deadline to calls without a deadline, on every transport and for every shape of call.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use blixard_harness::net::{dial, serve, soon};
use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch as _, Memory, Result, Router, Status, Streaming,
    call::{Body, Request},
    codec::Codec,
    iroh_service,
    transport::grpc::{Grpc, GrpcConnector, GrpcServer, GrpcService, Origins},
};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;

use crate::transport::grpc::support::raw::{Raw, framed};

const SHORT: Duration = Duration::from_millis(150);

#[iroh_service(package = "slow.v1")]
trait Slow {
    #[rpc(deadline = "150ms")]
    async fn one(&self, cx: &Context) -> Result<u64>;
    /// Sends one item and leaves the stream open.
    #[rpc(deadline = "150ms")]
    async fn pour(&self, cx: &Context) -> Result<Streaming<u64>>;
    #[rpc(deadline = "150ms")]
    async fn gather(&self, cx: &Context, items: Streaming<u64>) -> Result<u64>;
    #[rpc(deadline = "150ms")]
    async fn talk(&self, cx: &Context, items: Streaming<u64>) -> Result<Streaming<u64>>;
    #[rpc(oneway, deadline = "150ms")]
    async fn tell(&self, cx: &Context);
    /// Calls `one` on another server, with the context of this call.
    #[rpc(deadline = "150ms")]
    async fn pass_on(&self, cx: &Context) -> Result<u64>;
    /// Answers after twice the deadline.
    #[rpc(deadline = "150ms")]
    async fn late(&self, cx: &Context) -> Result<u64>;
}

/// Reports the remaining time when a handler starts, and when its call ends.
#[derive(Clone, Debug)]
struct Handlers {
    seen: mpsc::UnboundedSender<Option<Duration>>,
    ended: mpsc::UnboundedSender<()>,
    next: Option<SlowClient>,
}

impl Handlers {
    async fn wait(&self, cx: &Context) -> Status {
        self.seen.send(cx.remaining()).unwrap();
        let (cx, ended) = (cx.clone(), self.ended.clone());
        tokio::spawn(async move {
            cx.cancelled().await;
            let _ = ended.send(());
        });
        std::future::pending().await
    }

    fn one_item(&self, cx: &Context) -> Streaming<u64> {
        let (this, cx) = (self.clone(), cx.clone());
        let items = futures_util::stream::unfold(0, move |at| {
            let (this, cx) = (this.clone(), cx.clone());
            async move {
                if at > 0 {
                    this.wait(&cx).await;
                }
                Some((Ok(at), at + 1))
            }
        });
        Streaming::new(items)
    }
}

impl Slow for Handlers {
    async fn one(&self, cx: &Context) -> Result<u64> {
        Err(self.wait(cx).await)
    }

    async fn pour(&self, cx: &Context) -> Result<Streaming<u64>> {
        Ok(self.one_item(cx))
    }

    async fn gather(&self, cx: &Context, _items: Streaming<u64>) -> Result<u64> {
        Err(self.wait(cx).await)
    }

    async fn talk(&self, cx: &Context, _items: Streaming<u64>) -> Result<Streaming<u64>> {
        Ok(self.one_item(cx))
    }

    async fn tell(&self, cx: &Context) {
        self.wait(cx).await;
    }

    async fn pass_on(&self, cx: &Context) -> Result<u64> {
        let next = self.next.as_ref().unwrap();
        // The client options allow 60 seconds, but the context has less time left.
        let options = CallOptions::new().deadline(Duration::from_secs(60));
        next.with(options).with(cx).one(cx).await
    }

    async fn late(&self, cx: &Context) -> Result<u64> {
        self.seen.send(cx.remaining()).unwrap();
        tokio::time::sleep(2 * SHORT).await;
        Ok(7)
    }
}

struct Subject {
    handlers: Handlers,
    seen: mpsc::UnboundedReceiver<Option<Duration>>,
    ended: mpsc::UnboundedReceiver<()>,
}

fn subject(next: Option<SlowClient>) -> Subject {
    let (seen, saw) = mpsc::unbounded_channel();
    let (ended, end) = mpsc::unbounded_channel();
    Subject {
        handlers: Handlers { seen, ended, next },
        seen: saw,
        ended: end,
    }
}

/// Makes a call without a deadline, as other clients do. Our generated client would send the deadline of the method.
async fn call_without_deadline(channel: &Channel, method: &str) -> Status {
    let method = SlowService::descriptor().method(method).unwrap();
    let body = Body::one(Bytes::new());
    let request = Request::new(method, Codec::Protobuf, body);
    assert_eq!(request.deadline, None);
    let end = async {
        let mut response = channel.dispatch(request).await?;
        while let Some(message) = response.body.next().await {
            message?;
        }
        Ok(())
    };
    let end: Result<()> = soon(end).await;
    end.unwrap_err()
}

async fn check(channel: Channel, mut subject: Subject) {
    for method in ["One", "Pour", "Gather", "Talk"] {
        let began = Instant::now();
        let status = call_without_deadline(&channel, method).await;
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
        assert!(
            status.message().contains("deadline of the method, 150ms"),
            "{status:?}"
        );
        assert!(began.elapsed() >= SHORT, "{method}");
        let seen = soon(subject.seen.recv()).await.unwrap();
        assert!(seen.is_some_and(|left| left <= SHORT), "{method}: {seen:?}");
        soon(subject.ended.recv()).await.unwrap();
    }
    // Below the typed client, a one-way call ends like any other.
    let tell = SlowService::descriptor().method("Tell").unwrap();
    let request = Request::new(tell, Codec::Protobuf, Body::one(Bytes::new()));
    let status = soon(channel.dispatch(request)).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
    assert!(soon(subject.seen.recv()).await.unwrap().is_some());
    soon(subject.ended.recv()).await.unwrap();
    // A deadline of the caller takes precedence, and may be longer.
    let options = CallOptions::new().deadline(Duration::from_secs(60));
    let client = SlowClient::new(channel).with(options);
    assert_eq!(soon(client.late(&Context::background())).await.unwrap(), 7);
    assert!(soon(subject.seen.recv()).await.unwrap() > Some(2 * SHORT));
}

#[tokio::test]
async fn in_memory() {
    let subject = subject(None);
    let server = SlowServer::new(subject.handlers.clone());
    check(Channel::new(Memory::new(server)), subject).await;
}

#[tokio::test]
async fn over_iroh() {
    let subject = subject(None);
    let server = serve(Router::new().add(SlowServer::new(subject.handlers.clone()))).await;
    check(Channel::new(dial(&server).await), subject).await;
}

#[tokio::test]
async fn over_grpc() {
    let subject = subject(None);
    let router = Router::new().add(SlowServer::new(subject.handlers.clone()));
    let server = GrpcServer::new(router).bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    let dialled = GrpcConnector::new().dial(&address.into()).await.unwrap();
    check(Channel::new(dialled), subject).await;
}

/// A gRPC-Web call without a deadline, over HTTP/1.1.
#[tokio::test]
async fn over_grpc_web() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut subject = subject(None);
    let router = Router::new().add(SlowServer::new(subject.handlers.clone()));
    let server = GrpcServer::new(router).web(Origins::any());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    for method in ["One", "Pour"] {
        let address = server.local_addr().unwrap();
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let head = format!(
            "POST /slow.v1.Slow/{method} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             content-type: application/grpc-web+proto\r\ncontent-length: 5\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&framed(b"")).await.unwrap();
        let mut answer = Vec::new();
        soon(stream.read_to_end(&mut answer)).await.unwrap();
        let answer = String::from_utf8_lossy(&answer).replace(": ", ":");
        assert!(answer.contains("grpc-status:4"), "{answer}");
        assert!(soon(subject.seen.recv()).await.unwrap().is_some());
        soon(subject.ended.recv()).await.unwrap();
    }
}

#[tokio::test]
async fn within_tonics_server() {
    for with_options in [false, true] {
        let subject = subject(None);
        let server = SlowServer::new(subject.handlers.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut tonics = tonic::transport::Server::builder();
        let router = if with_options {
            tonics.add_service(GrpcService::new(server))
        } else {
            tonics.add_service(server)
        };
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
        let channel = endpoint.unwrap().connect().await.unwrap();
        check(Channel::new(Grpc::new(channel)), subject).await;
    }
}

#[tokio::test]
async fn calls_of_a_handler_inherit_the_deadline() {
    let mut last = subject(None);
    let next = Channel::new(Memory::new(SlowServer::new(last.handlers.clone())));
    let first = subject(Some(SlowClient::new(next)));
    let channel = Channel::new(Memory::new(SlowServer::new(first.handlers)));
    let status = call_without_deadline(&channel, "PassOn").await;
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
    let left = soon(last.seen.recv()).await.unwrap();
    assert!(left.is_some_and(|left| left <= SHORT), "{left:?}");
    soon(last.ended.recv()).await.unwrap();
}

/// A client that does not read cannot keep a handler running past the deadline.
#[tokio::test]
async fn an_unread_response_ends_at_the_deadline() {
    #[iroh_service(package = "slow.v1")]
    trait Flood {
        #[rpc(deadline = "150ms")]
        async fn pour(&self, cx: &Context) -> Result<Streaming<Bytes>>;
    }
    struct Pouring(Arc<tokio::sync::Notify>);
    impl Flood for Pouring {
        async fn pour(&self, cx: &Context) -> Result<Streaming<Bytes>> {
            let (cx, ended) = (cx.clone(), Arc::clone(&self.0));
            tokio::spawn(async move {
                cx.cancelled().await;
                ended.notify_one();
            });
            let items = std::iter::repeat_with(|| Bytes::from(vec![7; 10_000]));
            Ok(Streaming::from_iter(items))
        }
    }
    let ended = Arc::<tokio::sync::Notify>::default();
    let router = Router::new().add(FloodServer::new(Pouring(Arc::clone(&ended))));
    let grpc = GrpcServer::new(router.clone());
    let grpc = grpc.bind("127.0.0.1:0").await.unwrap();
    let mut raw = Raw::connect(&grpc).await;
    let request = http::Request::post("http://localhost/slow.v1.Flood/Pour")
        .header("content-type", "application/grpc");
    let (response, mut stream) = raw
        .0
        .send_request(request.body(()).unwrap(), false)
        .unwrap();
    stream.send_data(framed(b""), true).unwrap();
    let unread = soon(response).await.unwrap();
    soon(ended.notified()).await;
    drop(unread);

    let iroh = serve(router).await;
    let method = FloodService::descriptor().method("Pour").unwrap();
    let request = Request::new(method, Codec::Protobuf, Body::one(Bytes::new()));
    let unread = soon(dial(&iroh).await.dispatch(request)).await.unwrap();
    soon(ended.notified()).await;
    drop(unread);
}
