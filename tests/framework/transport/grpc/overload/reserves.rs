//! Reserves and shares of a server without roles.

use std::time::Duration;

use blixard_harness::{net::soon, secrets::Authority};
use blixard_rpc::{
    Channel, Code, Context, Router,
    transport::grpc::{ClientTls, GrpcConfig, GrpcConnector, GrpcServer, ServerTls},
};
use tokio::{task::JoinSet, time::timeout};

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, framed, request},
    target::{Handlers, Target, TargetClient, TargetServer, serve_with},
};

const RESOURCE_EXHAUSTED: u32 = 8;

#[tokio::test]
async fn calls_of_critical_methods_have_a_reserve() {
    let config = GrpcConfig {
        max_calls: 1,
        max_inbound_bytes: 1000,
        ..GrpcConfig::default()
    };
    let (server, subject) = serve_with(config).await;
    let raw = Raw::connect(&server).await;
    let mut send = raw.0.clone();
    let (_upload, mut stream) = send
        .send_request(request("Hold").body(()).unwrap(), false)
        .unwrap();
    stream.send_data(framed(&[7; 10]), false).unwrap();
    soon(subject.on_start.notified()).await;

    let data = framed(&bytes_value(&[7; 2000]));
    let half = data.len() / 2;
    let urgent = request("Urgent").body(()).unwrap();
    let answer = raw.send(urgent, &[&data[..half], &data[half..]]).await;
    answer.check(0, "");
    // The priority in a header does not count.
    let claimed = request("Echo").header("blixard-priority", "critical");
    let answer = raw.send(claimed.body(()).unwrap(), &[&framed(b"")]).await;
    answer.check(RESOURCE_EXHAUSTED, "GrpcConfig::max_calls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_certificate_does_not_get_all_of_many_calls() {
    const MAX_CALLS: usize = 16_386;
    const TOO_MANY: usize = 10;
    /// Time limit for thousands of calls on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(60);

    let authority = Authority::new();
    let trusted = authority.pem().as_bytes();
    let signed = authority.sign("localhost");
    let config = GrpcConfig {
        max_calls: MAX_CALLS,
        max_calls_per_connection: MAX_CALLS as u32,
        ..GrpcConfig::default()
    };
    let router = Router::new().add(TargetServer::new(Handlers::default()));
    let server = GrpcServer::with_config(router, config)
        .tls(ServerTls::mutual(signed.certificate(), signed.key(), trusted).unwrap());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().unwrap().port();
    let dial = async |name| {
        let signed = authority.sign(name);
        let tls = ClientTls::mutual(trusted, signed.certificate(), signed.key()).unwrap();
        let peer = format!("https://localhost:{port}").parse().unwrap();
        let dialled = GrpcConnector::new().tls(tls).dial(&peer).await.unwrap();
        TargetClient::new(Channel::new(dialled))
    };
    let greedy = dial("greedy").await;
    let mut calls = JoinSet::new();
    for _ in 0..MAX_CALLS / 2 + TOO_MANY {
        let client = greedy.clone();
        calls.spawn(async move { client.wait(&Context::background()).await });
    }
    for _ in 0..TOO_MANY {
        let refused = timeout(PATIENCE, calls.join_next()).await.unwrap();
        let refused = refused.unwrap().unwrap();
        let status = refused.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(
            status.message().contains("MAX_CALLS_OF_ONE_CERTIFICATE"),
            "{status}"
        );
    }
    let modest = dial("modest").await;
    assert_eq!(soon(modest.echo("a".into())).await.unwrap(), "a");
}
