//! Calls that the server has not received, or has refused before starting them. Their status says that the client may send them again. The
//! tests write the frames of the server themselves.

use std::{net::SocketAddr, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, Context, Status, Streaming,
    transport::grpc::{GrpcConfig, GrpcConnection, GrpcConnector},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::transport::grpc::support::{
    frames::{Kind, PREFACE, frame},
    target::{Target, TargetClient, serve_with},
};

const ENHANCE_YOUR_CALM: u32 = 11;

/// The server side of a connection.
struct Server {
    stream: TcpStream,
    input: BytesMut,
}

impl Server {
    /// Waits for a client, and allows it `max_calls` concurrent calls.
    async fn accept(listener: TcpListener, max_calls: u32) -> Self {
        let (stream, _) = listener.accept().await.unwrap();
        let mut this = Self {
            stream,
            input: BytesMut::new(),
        };
        // SETTINGS_MAX_CONCURRENT_STREAMS.
        let mut settings = BytesMut::from(&[0, 3][..]);
        settings.put_u32(max_calls);
        this.send(Kind::SETTINGS, 0, 0, &settings).await;
        this.send(Kind::SETTINGS, 1, 0, &[]).await;
        while this.input.len() < PREFACE.len() {
            this.stream.read_buf(&mut this.input).await.unwrap();
        }
        this.input.advance(PREFACE.len());
        this
    }

    async fn send(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        let frame = frame(kind, flags, stream, payload);
        self.stream.write_all(&frame).await.unwrap();
    }

    async fn go_away(&mut self, last_stream: u32, reason: u32, debug_data: &[u8]) {
        let mut payload = BytesMut::new();
        payload.put_u32(last_stream);
        payload.put_u32(reason);
        payload.put_slice(debug_data);
        self.send(Kind::GO_AWAY, 0, 0, &payload).await;
    }

    /// Reads until `count` more calls and `message_bytes` more bytes of messages have arrived, and returns the streams of these calls.
    async fn calls(&mut self, count: usize, message_bytes: usize) -> Vec<u32> {
        let (mut streams, mut bytes) = (Vec::new(), 0);
        while streams.len() < count || bytes < message_bytes {
            let Some(mut header) = self.input.get(..9) else {
                assert!(self.stream.read_buf(&mut self.input).await.unwrap() > 0);
                continue;
            };
            let len = header.get_uint(3) as usize;
            let kind = Kind(header.get_u8());
            header.advance(1);
            let stream = header.get_u32();
            if self.input.len() < 9 + len {
                assert!(self.stream.read_buf(&mut self.input).await.unwrap() > 0);
                continue;
            }
            self.input.advance(9 + len);
            match kind {
                Kind::HEADERS => streams.push(stream),
                Kind::DATA => bytes += len,
                _ => {}
            }
        }
        streams
    }

    /// Closes the connection gracefully. A TCP reset could discard frames that the client has not read yet.
    async fn close(mut self) {
        self.stream.shutdown().await.unwrap();
        let _ = tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await;
    }

    /// Keeps the connection open without reading from it.
    async fn stay(self) -> ! {
        std::future::pending::<()>().await;
        unreachable!("{:?}", self.stream)
    }
}

async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn dial(address: SocketAddr) -> (GrpcConnection, TargetClient<Channel>) {
    let connection = GrpcConnector::new().dial(&address.into()).await.unwrap();
    let client = TargetClient::new(Channel::new(connection.clone()));
    (connection, client)
}

/// Minimum number of message bytes that [`every_shape`] sends. The initial window allows at most 65,535 bytes, and the server never
/// enlarges it.
const SENT_BYTES: usize = 60_000;

/// Starts a call of each shape. The upload stops in the middle of its body, because the server does not enlarge the window.
fn every_shape(client: &TargetClient<Channel>) -> Vec<(&'static str, JoinHandle<Status>)> {
    let (unary, answers, upload) = (client.clone(), client.clone(), client.clone());
    let unary = async move { unary.wait(&Context::background()).await.unwrap_err() };
    let answers = async move {
        match answers.stall(&Context::background()).await {
            Ok(mut answers) => answers.next().await.unwrap().unwrap_err(),
            Err(status) => status,
        }
    };
    let upload = async move {
        let item = Bytes::from(vec![7; 10_000]);
        let items = Streaming::from_iter((0..1_000).map(move |_| item.clone()));
        let cx = Context::background();
        upload.hold(&cx, items).await.unwrap_err()
    };
    vec![
        ("unary", tokio::spawn(unary)),
        ("answers", tokio::spawn(answers)),
        ("upload", tokio::spawn(upload)),
    ]
}

async fn check_not_accepted(calls: Vec<(&str, JoinHandle<Status>)>) {
    for (shape, call) in calls {
        let status = soon(call).await.unwrap();
        assert_eq!(status.code(), Code::Unavailable, "{shape}: {status:?}");
        assert!(!status.was_accepted(), "{shape}: {status:?}");
    }
}

#[tokio::test]
async fn calls_after_the_last_stream_of_a_goaway_were_not_accepted() {
    for (reason, debug_data) in [(0, &b""[..]), (ENHANCE_YOUR_CALM, b"too_many_pings")] {
        let (listener, address) = bind().await;
        tokio::spawn(async move {
            let mut server = Server::accept(listener, 100).await;
            server.calls(3, SENT_BYTES).await;
            server.go_away(0, reason, debug_data).await;
            server.stay().await
        });
        let (_, client) = dial(address).await;
        check_not_accepted(every_shape(&client)).await;
    }
}

#[tokio::test]
async fn refused_streams_were_not_accepted() {
    let (listener, address) = bind().await;
    tokio::spawn(async move {
        let mut server = Server::accept(listener, 100).await;
        for stream in server.calls(3, SENT_BYTES).await {
            server
                .send(Kind::RST_STREAM, 0, stream, &7_u32.to_be_bytes())
                .await;
        }
        server.stay().await
    });
    let (_, client) = dial(address).await;
    check_not_accepted(every_shape(&client)).await;
}

#[tokio::test]
async fn calls_that_wait_for_a_free_stream_were_not_sent() {
    let (listener, address) = bind().await;
    let (go, gone) = tokio::sync::oneshot::channel::<()>();
    tokio::spawn(async move {
        let mut server = Server::accept(listener, 1).await;
        let first = server.calls(1, 0).await;
        gone.await.unwrap();
        server.go_away(first[0], 0, b"").await;
        server.stay().await
    });
    let (_, client) = dial(address).await;
    let mut first = Box::pin(async { client.wait(&Context::background()).await });
    assert!(futures_util::poll!(&mut first).is_pending());
    let waiting = every_shape(&client);
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    go.send(()).unwrap();
    check_not_accepted(waiting).await;
    assert!(
        futures_util::poll!(&mut first).is_pending(),
        "the server has accepted this call"
    );
}

#[tokio::test]
async fn calls_sent_on_a_lost_connection_may_have_started() {
    let (listener, address) = bind().await;
    tokio::spawn(async move {
        let mut server = Server::accept(listener, 100).await;
        server.calls(3, SENT_BYTES).await;
        server.close().await;
    });
    let (_, client) = dial(address).await;
    for (shape, call) in every_shape(&client) {
        let status = soon(call).await.unwrap();
        assert_eq!(status.code(), Code::Unavailable, "{shape}: {status:?}");
        assert!(status.was_accepted(), "{shape}: {status:?}");
    }
}

#[tokio::test]
async fn errors_contain_the_reason_of_a_goaway() {
    // Headers of a response in HPACK: `:status: 200` and `content-type: application/grpc`.
    let mut head = BytesMut::from(&[0x88, 0x0f, 0x10, 16][..]);
    head.put_slice(b"application/grpc");
    for begins in [false, true] {
        let (listener, address) = bind().await;
        let head = head.clone();
        tokio::spawn(async move {
            let mut server = Server::accept(listener, 100).await;
            let streams = server.calls(3, SENT_BYTES).await;
            if begins {
                for stream in &streams {
                    server.send(Kind::HEADERS, 4, *stream, &head).await;
                }
            }
            // The last stream of the GOAWAY frame is the last call: the server has accepted all calls.
            server
                .go_away(streams[2], ENHANCE_YOUR_CALM, b"too_many_cats")
                .await;
            server.close().await;
        });
        let (_, client) = dial(address).await;
        for (shape, call) in every_shape(&client) {
            let status = soon(call).await.unwrap();
            assert_eq!(status.code(), Code::Unavailable, "{shape}: {status:?}");
            assert!(status.was_accepted(), "{shape}: {status:?}");
            for says in ["ENHANCE_YOUR_CALM", "too_many_cats"] {
                assert!(status.message().contains(says), "{shape}: {status:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_reset_after_a_goaway_contains_the_reason_of_the_goaway() {
    let (listener, address) = bind().await;
    tokio::spawn(async move {
        let mut server = Server::accept(listener, 100).await;
        let streams = server.calls(3, SENT_BYTES).await;
        server
            .go_away(streams[2], ENHANCE_YOUR_CALM, b"too_many_cats")
            .await;
        for stream in streams {
            let reason = ENHANCE_YOUR_CALM.to_be_bytes();
            server.send(Kind::RST_STREAM, 0, stream, &reason).await;
        }
        server.stay().await
    });
    let (_, client) = dial(address).await;
    for (shape, call) in every_shape(&client) {
        let status = soon(call).await.unwrap();
        assert_eq!(
            status.code(),
            Code::ResourceExhausted,
            "{shape}: {status:?}"
        );
        assert!(
            status.message().contains("too_many_cats"),
            "{shape}: {status:?}"
        );
    }
}

#[tokio::test]
async fn a_call_without_a_free_stream_names_the_limit_at_its_deadline() {
    let config = GrpcConfig {
        max_calls_per_connection: 2,
        ..GrpcConfig::default()
    };
    let (server, subject) = serve_with(config).await;
    let (_, client) = dial(server.local_addr().unwrap()).await;
    let first = tokio::spawn({
        let client = client.clone();
        async move { client.wait(&Context::background()).await }
    });
    soon(subject.on_start.notified()).await;
    let late = client.with(CallOptions::new().deadline(Duration::from_millis(50)));
    let calls = every_shape(&late);
    for (shape, call) in calls {
        let status = soon(call).await.unwrap();
        assert_eq!(status.code(), Code::DeadlineExceeded, "{shape}: {status:?}");
        assert!(!status.was_accepted(), "{shape}: {status:?}");
        for says in [
            "takes 2 calls at once",
            "SETTINGS_MAX_CONCURRENT_STREAMS",
            "GrpcConfig::max_calls_per_connection",
        ] {
            assert!(status.message().contains(says), "{shape}: {status:?}");
        }
    }
    subject.release.send_replace(true);
    assert_eq!(soon(first).await.unwrap().unwrap(), 7);
}
