//! A panic in the destructors of a call ends no other call.

use std::{future::pending, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{Code, Result, Streaming, iroh_service};
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;

use super::work::{Way, Work as _, WorkClient, Worker, start};

#[iroh_service]
trait Fragile {
    async fn wait(&self) -> Result<()>;
    async fn list(&self, ends: bool) -> Result<Streaming<u32>>;
    async fn throw(&self) -> Result<()>;
}

struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        panic!("a bug in a destructor");
    }
}

struct Handler;

impl Fragile for Handler {
    async fn wait(&self) -> Result<()> {
        let _bomb = Bomb;
        pending().await
    }

    async fn list(&self, ends: bool) -> Result<Streaming<u32>> {
        let (bomb, items) = (Bomb, stream::iter([1]).chain(stream::pending()));
        Ok(Streaming::new(items.take(if ends { 1 } else { 2 }).map(
            move |item| {
                let _bomb = &bomb;
                Ok(item)
            },
        )))
    }

    async fn throw(&self) -> Result<()> {
        std::panic::panic_any(Bomb)
    }
}

async fn check() {
    let server = start(Worker::default().router().add(FragileServer::new(Handler))).await;
    for way in Way::ALL {
        let channel = way.to(&server).await;
        let (work, fragile) = (
            WorkClient::new(channel.clone()),
            FragileClient::new(channel),
        );
        let mut bystander = work.watch(0).await.unwrap();
        for millis in [0, 1, 30] {
            let patience = Duration::from_millis(millis);
            timeout(patience, fragile.wait()).await.unwrap_err();
            fragile.with(patience).wait().await.unwrap_err();
        }
        assert_eq!(
            fragile.list(true).await.unwrap().collect().await.unwrap(),
            [1],
            "{way:?}"
        );
        assert_eq!(
            fragile
                .list(false)
                .await
                .unwrap()
                .next()
                .await
                .unwrap()
                .unwrap(),
            1
        );
        assert_eq!(fragile.throw().await.unwrap_err().code(), Code::Unknown);

        soon(work.unary(1)).await.unwrap();
        let ended = timeout(Duration::from_millis(50), bystander.next()).await;
        assert!(ended.is_err(), "{way:?}: {ended:?}");
    }
}

#[tokio::test]
async fn on_one_thread() {
    check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_several_threads() {
    check().await;
}
