//! Connections with a maximum age: clients replace them, calls in flight continue, and no call is lost.

use std::{sync::Arc, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Router,
    transport::grpc::{GrpcHandle, GrpcServer, Origins},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::rolling_restart::Client;
use crate::transport::grpc::support::{
    frames::{self, Kind},
    raw::{Raw, framed},
    target::{Handlers, Subject, TargetServer},
};

const AGE: Duration = Duration::from_millis(100);
const UNAVAILABLE: u32 = 14;

async fn serve(configure: impl FnOnce(GrpcServer) -> GrpcServer) -> (GrpcHandle, Arc<Subject>) {
    let handlers = Handlers::default();
    let subject = Arc::clone(&handlers.0);
    let server = GrpcServer::new(Router::new().add(TargetServer::new(handlers)));
    let server = configure(server.max_connection_age(AGE));
    (server.bind("127.0.0.1:0").await.unwrap(), subject)
}

#[tokio::test]
async fn no_call_is_lost_when_connections_reach_their_maximum_age() {
    let (server, _) = serve(|server| server).await;
    let address = server.local_addr().unwrap();
    let client = Client::default();
    while client.opened() < 5 {
        soon(client.call(address)).await;
    }
}

#[tokio::test]
async fn a_call_may_outlive_its_connection() {
    let (server, subject) = serve(|server| server).await;
    // Written frame by frame, to see the GOAWAY frame.
    let mut raw = frames::Raw::connect(&server).await;
    raw.send(&frames::call(1, "Wait")).await;
    raw.send(&frames::data(1, &framed(b""), true)).await;
    raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    subject.release.send_replace(true);
    let answer = raw.wait_for(|frame| frame.kind == Kind::DATA).await;
    // `google.protobuf.UInt64Value` of 7.
    assert_eq!(answer.payload, framed(&[8, 7]));
}

#[tokio::test]
async fn calls_are_cancelled_after_the_grace_period() {
    let (server, subject) = serve(|server| server.max_connection_age_grace(AGE)).await;
    let raw = Raw::connect(&server).await;
    let reply = raw.call("Wait", &[b""]).await;
    reply.check(UNAVAILABLE, "grace period");
    soon(subject.ended(1)).await;
    // The server still accepts new connections.
    Raw::connect(&server).await.still_works().await;
}

#[tokio::test]
async fn an_http1_connection_announces_its_last_response() {
    let (server, _) = serve(|server| server.web(Origins::any())).await;
    let mut stream = TcpStream::connect(server.local_addr().unwrap())
        .await
        .unwrap();
    let call = "POST /raw.v1.Target/Echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/grpc-web+proto\r\n\
                content-length: 5\r\n\r\n\0\0\0\0\0";
    let mut answers = 0;
    let mut text = String::new();
    while !text.contains("connection: close") {
        stream.write_all(call.as_bytes()).await.unwrap();
        text.clear();
        while !text.contains("grpc-status:0\r\n") {
            let mut bytes = [0; 1024];
            let count = soon(stream.read(&mut bytes)).await.unwrap();
            assert!(
                count > 0,
                "closed after {answers} responses, without `connection: close`"
            );
            text += &String::from_utf8_lossy(&bytes[..count]);
        }
        answers += 1;
    }
    assert!(
        answers > 1,
        "the connection closed after its first response"
    );
    // The rest of the body, up to the end of the connection.
    let mut rest = Vec::new();
    soon(stream.read_to_end(&mut rest)).await.unwrap();
}
