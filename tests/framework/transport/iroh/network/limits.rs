//! Errors of exceeded limits name the limit, its value and the setting that changes it.

use std::time::Duration;

use blixard_harness::lasting::{Handler, Lasting as _, LastingClient};
use blixard_harness::net::{dial, endpoint, serve, soon};
use blixard_rpc::{
    CallOptions, Code, Dispatch as _, Result, Router, Status, Streaming,
    call::{Body, Request},
    iroh_service,
    transport::iroh::{AcceptConfig, IrohConnection, IrohConnector, IrohServer, Limits},
};
use bytes::Bytes;
use futures_util::poll;
use tokio::task::unconstrained;

#[iroh_service(package = "full.v1")]
trait LongErrors {
    async fn fail(&self, letters: u32) -> Result<()>;
    async fn fail_later(&self, letters: u32) -> Result<Streaming<u32>>;
}

struct LongErrorsHandler;

fn long_error(letters: u32) -> Status {
    Status::not_found("x".repeat(letters as usize))
}

impl LongErrors for LongErrorsHandler {
    async fn fail(&self, letters: u32) -> Result<()> {
        Err(long_error(letters))
    }
    async fn fail_later(&self, letters: u32) -> Result<Streaming<u32>> {
        let items = futures_util::stream::iter([Ok(1), Err(long_error(letters))]);
        Ok(Streaming::new(items))
    }
}

fn check_message_contains(status: &Status, parts: &[&str]) {
    for part in parts {
        assert!(status.message().contains(part), "no {part:?} in: {status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_for_the_call_limit_names_it_at_its_deadline() {
    for max_calls in [8, Limits::default().max_calls] {
        let config = AcceptConfig {
            connection: Limits {
                max_calls,
                ..Limits::default()
            },
            ..AcceptConfig::default()
        };
        let server = IrohServer::with_config(Handler::router().allow_everyone(), config)
            .spawn(endpoint().await);
        let connection = dial(&server).await;
        connection.hello().await.unwrap();
        let client = LastingClient::new(connection);
        let mut hanging = Vec::new();
        for _ in 0..max_calls {
            // The first poll takes a place.
            let mut call = Box::pin(unconstrained(client.echo(Bytes::new(), 600_000)));
            assert!(poll!(&mut call).is_pending());
            hanging.push(call);
        }
        let late = client.with(CallOptions::new().deadline(Duration::from_millis(100)));
        let large = Bytes::from(vec![7; 100_000]);
        for status in [
            soon(late.echo(Bytes::new(), 0)).await.unwrap_err(),
            soon(late.echo(large, 0)).await.unwrap_err(),
            soon(late.count(1, 1)).await.map(drop).unwrap_err(),
        ] {
            assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
            assert!(!status.was_accepted(), "{status:?}");
            check_message_contains(
                &status,
                &[&format!("{max_calls} calls"), "Limits::max_calls"],
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raised_call_limit_applies_to_streams_that_are_called_by_path() {
    let config = AcceptConfig {
        connection: Limits {
            max_calls: 1500,
            ..Limits::default()
        },
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let connection = dial(&server).await;
    connection.hello().await.unwrap();
    let mut open = Vec::new();
    for _ in 0..1100 {
        // One number after 600,000 ms.
        let message = Bytes::from_static(&[0x08, 1, 0x10, 0xc0, 0xcf, 0x24]);
        let request = Request::by_path("/network.v1.Lasting/Count", Body::one(message));
        open.push(soon(connection.dispatch(request)).await.unwrap());
    }
    let large = Bytes::from(vec![7; 100_000]);
    let client = LastingClient::new(connection);
    assert_eq!(soon(client.echo(large.clone(), 0)).await.unwrap(), large);
}

async fn call_refused_connection(connection: IrohConnection) -> Status {
    let client = LastingClient::new(connection);
    let status = soon(client.echo(Bytes::new(), 0)).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(!status.was_accepted(), "{status:?}");
    status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_connection_names_the_exceeded_limit() {
    let config = AcceptConfig {
        max_connections: 3,
        max_connections_per_peer: 2,
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let greedy = IrohConnector::new(endpoint().await);
    let mut open = Vec::new();
    for _ in 0..2 {
        open.push(greedy.dial(server.peer()).await.unwrap());
        soon(open.last().unwrap().hello()).await.unwrap();
    }
    let status = call_refused_connection(greedy.dial(server.peer()).await.unwrap()).await;
    check_message_contains(
        &status,
        &["may have: 2", "AcceptConfig::max_connections_per_peer"],
    );
    open.push(dial(&server).await);
    soon(open.last().unwrap().hello()).await.unwrap();
    let status = call_refused_connection(dial(&server).await).await;
    check_message_contains(&status, &["it takes: 3", "AcceptConfig::max_connections"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_error_message_says_so() {
    let server = serve(Router::new().add(LongErrorsServer::new(LongErrorsHandler))).await;
    let client = LongErrorsClient::new(dial(&server).await);
    for letters in [4096, 4097, 100_000] {
        let mut later = soon(client.fail_later(letters)).await.unwrap();
        assert_eq!(soon(later.next()).await.unwrap().unwrap(), 1);
        for status in [
            soon(client.fail(letters)).await.unwrap_err(),
            soon(later.next()).await.unwrap().unwrap_err(),
        ] {
            assert_eq!(status.code(), Code::NotFound);
            assert!(status.message().len() <= 4096, "{status}");
            // The server's log names the limit.
            assert_eq!(status.message().ends_with("x... (cut)"), letters > 4096);
        }
    }
}
