//! A restart is short, and fails no calls but subscriptions.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{Code, Context, Streaming, middleware::Trace, serve, transport::iroh::SecretKey};
use blixard_services::health::{Health as _, HealthCheckRequest, HealthClient, Reporter};
use tokio::{task::JoinSet, time::sleep};

use crate::call::work::{Way, Work as _, WorkClient, Worker, call};

/// Longer than a test waits.
const GRACE: Duration = Duration::from_secs(3600);

async fn ends_with_the_server<T>(mut stream: Streaming<T>) {
    let status = loop {
        if let Err(status) = stream.next().await.expect("the stream is incomplete") {
            break status;
        }
    };
    assert_eq!(
        (status.code(), status.was_accepted()),
        (Code::Unavailable, true)
    );
    assert!(status.message().contains("shutting down"), "{status}");
}

#[tokio::test]
async fn subscribers_do_not_hold_a_shutdown() {
    for way in Way::ALL {
        let (worker, health) = (Worker::default(), Reporter::new());
        let router = worker.router().add(health.server()).layer(Trace::server());
        let server = serve(router)
            .bind("127.0.0.1:0")
            .grpc("127.0.0.1:0")
            .grace(GRACE)
            .spawn()
            .await
            .unwrap();
        let (channel, cx) = (way.to(&server).await, Context::background());
        let (client, mut calls) = (WorkClient::new(channel.clone()), JoinSet::new());
        let watch = HealthClient::new(channel)
            .watch(HealthCheckRequest::default())
            .await;
        calls.spawn(ends_with_the_server(watch.unwrap()));
        calls.spawn(ends_with_the_server(
            client.chat(&cx, Streaming::empty()).await.unwrap(),
        ));
        calls.spawn(ends_with_the_server(client.watch(0).await.unwrap()));
        let poller = client.clone();
        calls.spawn(async move { assert!(poller.long_poll(&cx, 0).await.unwrap()) });
        soon(async {
            while worker.runs(0) == 0 {
                sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
        calls.spawn(ends_with_the_server(client.watch(u64::MAX).await.unwrap()));
        soon(server.shutdown()).await;
        soon(calls.join_all()).await;
    }
}

#[tokio::test]
async fn no_other_call_fails_during_a_restart() {
    let (worker, key) = (Worker::default(), SecretKey::generate());
    let server = || serve(worker.router()).key(key.clone()).grace(GRACE);
    let first = server()
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let second = server()
        .bind(first.endpoint().bound_sockets()[0])
        .grpc(first.grpc_addr().unwrap());
    let (restarted, mut tasks) = (tokio::sync::watch::Sender::new(false), JoinSet::new());
    for (first_id, way) in [(0, Way::Iroh), (1_000_000, Way::Grpc)] {
        let watch = WorkClient::new(way.to(&first).await).watch(0).await;
        tasks.spawn(ends_with_the_server(watch.unwrap()));
        let (channel, restarted, worker) =
            (way.to(&first).await, restarted.subscribe(), worker.clone());
        call(&channel, first_id).await.unwrap();
        tasks.spawn(async move {
            for id in first_id + 1.. {
                let is_last = *restarted.borrow();
                call(&channel, id).await.unwrap();
                assert_eq!(worker.runs(id), 1);
                if is_last {
                    break;
                }
            }
        });
    }
    soon(first.shutdown()).await;
    let _second = second.spawn().await.unwrap();
    restarted.send_replace(true);
    soon(tasks.join_all()).await;
}
