//! Unary calls whose messages arrive in one frame take a shorter path than others. The result does not depend on the frames.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, ResponseMetadata, Result, transport::grpc::GrpcConnector,
};
use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Response};
use tokio::{io::duplex, time::sleep};

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, framed, request},
    target::{Target, TargetClient, serve},
};

fn message() -> Bytes {
    framed(&bytes_value(b"hello"))
}

/// Returns all ways to send `body` in one or two frames, with and without an empty frame at the end.
fn splits(body: &Bytes) -> Vec<Vec<Bytes>> {
    let two = (0..=body.len()).map(|at| vec![body.slice(..at), body.slice(at..)]);
    let splits = two.chain([vec![body.clone()]]);
    splits
        .flat_map(|frames| [frames.clone(), [frames, vec![Bytes::new()]].concat()])
        .collect()
}

#[tokio::test]
async fn a_request_may_be_split_anywhere() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let twice = Bytes::from([message(), message()].concat());
    let cut = Bytes::from([message(), message().slice(..3)].concat());
    let over_the_limit = framed(&bytes_value(&[7; 2000]));
    for (body, code) in [
        (message(), Code::Ok),
        (twice, Code::Unimplemented),
        (cut, Code::Internal),
        (over_the_limit, Code::ResourceExhausted),
    ] {
        // For a long body, the last splits include those that leave it whole.
        for frames in splits(&body).into_iter().rev().take(100) {
            let frames: Vec<&[u8]> = frames.iter().map(Bytes::as_ref).collect();
            let reply = raw.send(request("Small").body(()).unwrap(), &frames).await;
            let actual = reply.code().map(|code| Code::from_number(code as _));
            assert_eq!(actual, Some(code), "{frames:?}: {reply:?}");
            assert_eq!(reply.body == message(), code == Code::Ok, "{frames:?}");
        }
    }
}

/// Calls a server that answers with `frames` and `trailers`. The server waits for `pause` before each frame and before the trailers.
async fn answered_with(
    frames: Vec<Bytes>,
    trailers: &'static [(&str, &str)],
    pause: Duration,
) -> (Result<Bytes>, ResponseMetadata) {
    let (near, far) = duplex(1 << 16);
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(far).await.unwrap();
        let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
        tokio::spawn(async move { while connection.accept().await.is_some() {} });
        let wait = async || {
            if !pause.is_zero() {
                sleep(pause).await;
            }
        };
        let head = Response::builder()
            .header("content-type", "application/grpc")
            .header("first", "1");
        let mut stream = respond
            .send_response(head.body(()).unwrap(), false)
            .unwrap();
        for frame in frames {
            wait().await;
            let _ = stream.send_data(frame, false);
        }
        wait().await;
        let trailers = trailers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let _ = stream.send_trailers(HeaderMap::from_iter(trailers));
    });
    let connection = GrpcConnector::new().dial_over(near).await.unwrap();
    let seen = ResponseMetadata::new();
    let client = TargetClient::new(Channel::new(connection));
    let client = client.with(CallOptions::new().capture(&seen));
    (soon(client.echo(Bytes::new())).await, seen)
}

const PAUSES: [Duration; 2] = [Duration::ZERO, Duration::from_millis(10)];
const OK: &[(&str, &str)] = &[("grpc-status", "0"), ("last", "2")];

#[tokio::test(start_paused = true)]
async fn a_response_may_be_split_anywhere() {
    for pause in PAUSES {
        for frames in splits(&message()) {
            let case = format!("{frames:?}, {pause:?}");
            let (answer, seen) = answered_with(frames, OK, pause).await;
            assert_eq!(answer.expect(&case), "hello");
            assert_eq!(seen.headers().get("first"), Some("1"), "{case}");
            assert_eq!(seen.trailers().get("last"), Some("2"), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_response_has_the_same_status_in_any_frames() {
    let twice = Bytes::from([message(), message()].concat());
    let cases: [(Bytes, &[_], Code); 4] = [
        (message(), &[("grpc-status", "5")], Code::NotFound),
        (message(), &[("last", "2")], Code::Unknown),
        (message().slice(..8), OK, Code::Internal),
        (twice, OK, Code::Unimplemented),
    ];
    for (body, trailers, code) in cases {
        for pause in PAUSES {
            for frames in splits(&body) {
                let case = format!("{frames:?}, {trailers:?}, {pause:?}");
                let status = answered_with(frames, trailers, pause).await.0.unwrap_err();
                assert_eq!(status.code(), code, "{case}: {status:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_of_all_sizes_receive_their_own_responses() {
    let (server, _) = serve().await;
    let peer = server.local_addr().unwrap().into();
    let client = TargetClient::new(Channel::new(
        GrpcConnector::new().dial(&peer).await.unwrap(),
    ));
    // The sizes lie on both sides of the limits of the shorter path.
    let callers = (0..=u8::MAX).map(|caller| {
        let client = client.clone();
        tokio::spawn(async move {
            for bytes in [0, 64, (16 << 10) - 20 + usize::from(caller % 32), 40_000, 1] {
                let data = Bytes::from(vec![caller; bytes]);
                assert_eq!(client.echo(data.clone()).await.unwrap(), data);
            }
        })
    });
    for caller in soon(join_all(callers)).await {
        caller.unwrap();
    }
}
