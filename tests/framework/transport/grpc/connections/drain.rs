//! Graceful shutdown: calls in flight may finish within the grace period, calls that cross the first GOAWAY frame are served, and then the
//! server cancels the remaining calls.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{Channel, Code, Context, transport::grpc::GrpcConnector};
use bytes::{Buf as _, Bytes};

use crate::transport::grpc::support::{
    frames::{self, Kind},
    raw::{Raw, framed, request},
    target::{Target, TargetClient, serve},
};

const UNAVAILABLE: u32 = 14;
const REFUSED_STREAM: u32 = 7;
const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn calls_in_flight_are_finished() {
    let (server, subject) = serve().await;
    let address = server.local_addr().unwrap();
    let raw = Raw::connect(&server).await;
    let call = tokio::spawn({
        let raw = raw.clone();
        async move { raw.call("Wait", &[b""]).await }
    });
    soon(subject.on_start.notified()).await;
    let shutdown = tokio::spawn(server.shutdown(LONG));
    // The client has received the GOAWAY frame, and sends new calls over another connection.
    let mut send = raw.0.clone();
    let goaway = async {
        loop {
            let ready = std::future::poll_fn(|cx| send.poll_ready(cx)).await;
            if let Err(error) = ready {
                return error;
            }
            tokio::task::yield_now().await;
        }
    };
    assert!(soon(goaway).await.is_go_away());
    assert!(!shutdown.is_finished());
    subject.release.send_replace(true);
    call.await.unwrap().check(0, "");
    soon(shutdown).await.unwrap();
    assert!(tokio::net::TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn calls_that_do_not_end_in_time_are_unavailable() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let wait = |method: &'static str| {
        let raw = raw.clone();
        tokio::spawn(async move { raw.call(method, &[b""]).await })
    };
    let (unary, stream) = (wait("Wait"), wait("Stall"));
    soon(subject.on_start.notified()).await;
    while subject.begun() < 2 {
        soon(subject.on_start.notified()).await;
    }
    soon(server.shutdown(Duration::from_millis(100))).await;
    for reply in [unary.await.unwrap(), stream.await.unwrap()] {
        reply.check(UNAVAILABLE, "shut down");
    }
    soon(subject.ended(2)).await;
}

/// [RFC 9113, section 6.8](https://www.rfc-editor.org/rfc/rfc9113#section-6.8): the first GOAWAY frame is only a warning, so the server
/// still answers calls that were on their way. The last GOAWAY frame names the last call that the server accepted.
#[tokio::test]
async fn a_call_between_the_two_goaways_is_served() {
    let (server, subject) = serve().await;
    // Written frame by frame, because a client that follows the RFC sends no call after the first GOAWAY frame.
    let mut raw = frames::Raw::connect(&server).await;
    let call = |stream, method| [frames::call(stream, method), message(stream)].concat();
    raw.send(&call(1, "Wait")).await;
    soon(subject.on_start.notified()).await;
    let shutdown = tokio::spawn(server.shutdown(LONG));
    let first = raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    assert_eq!(last_stream(&first), (1 << 31) - 1);
    let ping = raw.wait_for(|frame| frame.kind == Kind::PING).await;
    // The client has not answered the ping, so calls 3 and 5 count as sent before the client received the GOAWAY frame.
    raw.send(&call(3, "Echo")).await;
    raw.wait_for(|frame| frame.stream == 3 && frame.kind == Kind::DATA)
        .await;
    raw.send(&call(5, "Wait")).await;
    raw.send(&frames::frame(Kind::PING, 1, 0, &ping.payload))
        .await;
    let last = raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    assert_eq!((last_stream(&last), last.error_code()), (5, Some(0)));
    subject.release.send_replace(true);
    for _ in 0..2 {
        raw.wait_for(|frame| frame.kind == Kind::DATA).await;
    }
    assert_eq!(raw.closed().await, None, "no other GOAWAY");
    drop(raw);
    soon(shutdown).await.unwrap();
    assert_eq!(subject.begun(), 2);
}

fn message(stream: u32) -> Bytes {
    frames::data(stream, &framed(b""), true)
}

fn last_stream(goaway: &frames::Frame) -> u32 {
    (&goaway.payload[..]).get_u32()
}

/// A client that has just connected gets the time to send its first call, and the server answers this call.
#[tokio::test]
async fn a_new_connection_may_still_send_its_first_call() {
    check_first_call_after(Duration::ZERO).await;
}

/// On a busy machine, seconds can pass between the connection and the first bytes of a client.
#[tokio::test]
async fn a_stalled_client_may_still_send_its_first_call() {
    check_first_call_after(Duration::from_secs(2)).await;
}

#[tokio::test]
async fn a_silent_connection_does_not_take_the_whole_grace_period() {
    let (server, _) = serve().await;
    let _silent = frames::Raw::silent(&server).await;
    soon(server.shutdown(LONG)).await;
}

async fn check_first_call_after(stall: Duration) {
    let (server, _) = serve().await;
    let mut accepted = frames::Raw::silent(&server).await;
    while server.connections() < 1 {
        tokio::task::yield_now().await;
    }
    // The server task has not run since this client connected, so the connection is still in the backlog.
    let mut in_backlog = frames::Raw::silent(&server).await;
    let shutdown = tokio::spawn(server.shutdown(LONG));
    tokio::time::sleep(stall).await;
    let opening = [
        Bytes::from_static(frames::PREFACE),
        frames::frame(Kind::SETTINGS, 0, 0, &[]),
        frames::call(1, "Echo"),
        message(1),
    ]
    .concat();
    for raw in [&mut accepted, &mut in_backlog] {
        raw.send(&opening).await;
    }
    for raw in [&mut accepted, &mut in_backlog] {
        raw.wait_for(|frame| frame.stream == 1 && frame.kind == Kind::DATA)
            .await;
        raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    }
    drop((accepted, in_backlog));
    soon(shutdown).await.unwrap();
}

/// A client may leave the ping between the two GOAWAY frames unanswered.
#[tokio::test]
async fn a_client_that_does_not_answer_the_ping_does_not_delay_the_shutdown() {
    let (server, _) = serve().await;
    let mut raw = frames::Raw::connect(&server).await;
    raw.send(&frames::call(1, "Echo")).await;
    raw.send(&message(1)).await;
    raw.wait_for(|frame| frame.stream == 1 && frame.ends_stream())
        .await;
    let shutdown = tokio::spawn(server.shutdown(LONG));
    assert_eq!(raw.closed().await, Some(0));
    drop(raw);
    soon(shutdown).await.unwrap();
}

/// The server does not start calls that arrive after the grace period. The client may send them to another server.
#[tokio::test]
async fn a_call_after_the_grace_period_is_refused() {
    let (server, subject) = serve().await;
    let mut raw = frames::Raw::connect(&server).await;
    raw.send(&[frames::call(1, "Wait"), message(1)].concat())
        .await;
    soon(subject.on_start.notified()).await;
    let shutdown = tokio::spawn(server.shutdown(Duration::ZERO));
    raw.wait_for(|frame| frame.stream == 1 && frame.ends_stream())
        .await;
    raw.send(&[frames::call(3, "Wait"), message(3)].concat())
        .await;
    // The server resets the stream, or sends a GOAWAY frame whose last stream is 1.
    let answer = raw
        .find(|frame| frame.stream == 3 || last_goaway(frame) == Some(1))
        .await
        .expect("the server refuses the call");
    if answer.stream == 3 {
        assert_eq!(answer.error_code(), Some(REFUSED_STREAM));
    }
    drop(raw);
    soon(shutdown).await.unwrap();
    assert_eq!(subject.begun(), 1);
}

fn last_goaway(frame: &frames::Frame) -> Option<u32> {
    (frame.kind == Kind::GO_AWAY).then(|| last_stream(frame))
}

#[tokio::test]
async fn our_client_reports_a_shutdown_and_which_calls_it_may_send_again() {
    let (server, subject) = serve().await;
    let peer = server.local_addr().unwrap().into();
    let dialled = GrpcConnector::new().dial(&peer).await.unwrap();
    let client = TargetClient::new(Channel::new(dialled.clone()));
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.wait(&Context::background()).await }
    });
    soon(subject.on_start.notified()).await;
    let shutdown = tokio::spawn(server.shutdown(Duration::from_millis(300)));
    let status = soon(dialled.retired()).await;
    assert_eq!(status.code(), Code::Unavailable);
    // The client did not send this call, so sending it to another server does not execute it twice.
    let status = soon(client.echo("a".into())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(!status.was_accepted(), "{status:?}");
    let status = soon(call).await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.was_accepted(), "{status:?}");
    soon(shutdown).await.unwrap();
    let status = GrpcConnector::new().dial(&peer).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(!status.was_accepted());
}

#[tokio::test]
async fn an_idle_connection_does_not_delay_the_shutdown() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    raw.still_works().await;
    let reply = raw
        .send(request("Echo").body(()).unwrap(), &[&framed(b"")])
        .await;
    reply.check(0, "");
    soon(server.shutdown(LONG)).await;
}
