//! Draining under load while another server takes over. Each call is executed exactly once, on one of the servers.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_harness::net::{dial, dial_from, endpoint, serve, soon};
use blixard_rpc::{
    Code, Result, Router, Status, Streaming, iroh_service,
    transport::iroh::{IrohConnection, IrohConnector, ServerHandle},
};
use bytes::Bytes;
use tokio::{task::JoinSet, time::sleep};

#[iroh_service(package = "drained.v1")]
trait Work {
    async fn small(&self, number: u64) -> Result<u64>;
    async fn large(&self, number: u64, data: Bytes) -> Result<Bytes>;
    async fn stream(&self, number: u64) -> Result<Streaming<u64>>;
}

/// Number of executions of each call, on all servers together.
#[derive(Clone, Default)]
struct Executions(Arc<Mutex<HashMap<u64, u32>>>);

impl Executions {
    async fn record(&self, number: u64) {
        *self.0.lock().unwrap().entry(number).or_default() += 1;
        sleep(Duration::from_millis(number % 5)).await;
    }

    fn router(&self) -> Router {
        Router::new().add(WorkServer::new(self.clone()))
    }
}

impl Work for Executions {
    async fn small(&self, number: u64) -> Result<u64> {
        self.record(number).await;
        Ok(number)
    }

    async fn large(&self, number: u64, data: Bytes) -> Result<Bytes> {
        self.record(number).await;
        Ok(data)
    }

    async fn stream(&self, number: u64) -> Result<Streaming<u64>> {
        self.record(number).await;
        Ok(Streaming::from_iter(0..50))
    }
}

async fn call(client: &WorkClient<IrohConnection>, number: u64) -> Result<()> {
    match number % 4 {
        0 => {
            let data = Bytes::from(vec![7; 100_000]);
            assert_eq!(client.large(number, data.clone()).await?, data);
        }
        1 => {
            let items = client.stream(number).await?.collect().await?;
            assert!(items.into_iter().eq(0..50));
        }
        _ => assert_eq!(client.small(number).await?, number),
    }
    Ok(())
}

fn check_may_be_sent_again(status: &Status) {
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert!(!status.was_accepted(), "{status:?}");
}

const CALLERS: u64 = 50;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_is_executed_once_when_another_server_takes_over() {
    let executions = Executions::default();
    let mut old = serve(executions.router()).await;
    let (stop, calls) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    // The next server starts before the previous one drains.
    for _ in 0..3 {
        let new = serve(executions.router()).await;
        stop.store(false, Ordering::Relaxed);
        let (first, second) = (dial(&old).await, dial(&new).await);
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            let (first, second) = (
                WorkClient::new(first.clone()),
                WorkClient::new(second.clone()),
            );
            let (stop, calls) = (Arc::clone(&stop), Arc::clone(&calls));
            callers.spawn(async move {
                let mut moved = false;
                while !moved || !stop.load(Ordering::Relaxed) {
                    let number = calls.fetch_add(1, Ordering::Relaxed);
                    if !moved && let Err(status) = call(&first, number).await {
                        check_may_be_sent_again(&status);
                        moved = true;
                    } else if !moved {
                        continue;
                    }
                    call(&second, number).await.unwrap();
                }
            });
        }
        let before = calls.load(Ordering::Relaxed);
        while calls.load(Ordering::Relaxed) < before + 10 * CALLERS {
            sleep(Duration::from_millis(5)).await;
        }
        shut_down_while_clients_connect(old, &executions).await;
        stop.store(true, Ordering::Relaxed);
        while let Some(caller) = soon(callers.join_next()).await {
            caller.unwrap();
        }
        old = new;
    }
    let executions = executions.0.lock().unwrap();
    assert_eq!(
        executions.len() as u64,
        calls.load(Ordering::Relaxed),
        "a call was lost"
    );
    assert!(
        executions.values().all(|times| *times == 1),
        "a call was executed twice"
    );
}

/// Shuts a server down while clients connect. Each of their calls is either answered or certainly not executed.
async fn shut_down_while_clients_connect(server: ServerHandle, executions: &Executions) {
    let address = server.endpoint().addr();
    let mut dials = JoinSet::new();
    for number in u64::MAX - 20..u64::MAX {
        let (connector, address) = (IrohConnector::new(endpoint().await), address.clone());
        dials.spawn(async move {
            sleep(Duration::from_millis((u64::MAX - number) * 3)).await;
            let called = async {
                let client = WorkClient::new(connector.dial(address).await?);
                call(&client, number).await
            };
            (number, called.await)
        });
    }
    soon(server.shutdown(Duration::from_secs(60))).await;
    while let Some(called) = soon(dials.join_next()).await {
        let (number, called) = called.unwrap();
        let times = executions.0.lock().unwrap().remove(&number).unwrap_or(0);
        assert_eq!(times, u32::from(called.is_ok()), "{called:?}");
        if let Err(status) = called {
            check_may_be_sent_again(&status);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_server_refuses_new_connections_at_once() {
    let executions = Executions::default();
    let server = serve(executions.router()).await;
    let client = WorkClient::new(dial(&server).await);
    let hanging = soon(client.stream(1)).await.unwrap();
    let (address, late) = (server.endpoint().addr(), endpoint().await);
    let drain = {
        let server = server.server().clone();
        tokio::spawn(async move { server.drain(Duration::from_secs(60)).await })
    };
    while client.small(2).await.is_ok() {}
    let refused = soon(IrohConnector::new(late.clone()).dial(address)).await;
    check_may_be_sent_again(&refused.unwrap_err());
    drop(hanging);
    soon(drain).await.unwrap();
    // The next server accepts the same client.
    let next = serve(executions.router()).await;
    let client = WorkClient::new(dial_from(late, &next).await);
    assert_eq!(soon(client.small(3)).await.unwrap(), 3);
}
