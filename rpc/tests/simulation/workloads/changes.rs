//! Callers that do not behave as the earlier calls of their method suggest. The server has a total of 64 MiB.

use std::sync::Arc;

use blixard_rpc::{Result, Router, testing::simulate};
use futures_util::future::try_join_all;
use tokio::time::timeout;

use super::{
    Transport, open,
    plan::MIB,
    service::{Job, Pace, Reader, Work as _, WorkClient, WorkServer, Worker, data},
};
use crate::settings::{MS, SECOND};

const QUICK: u32 = 0;
const SLOW: u32 = 1;
const IDLE: u32 = 2;

fn job(group: u32, response_bytes: usize) -> Job {
    Job {
        group,
        number: 0,
        responses: 1,
        response_bytes: response_bytes as u32,
    }
}

fn on_each_line(test: impl AsyncFn(WorkClient, Worker) -> Result<()>) {
    for transport in [Transport::Iroh, Transport::Grpc, Transport::ByteStream] {
        println!("{transport:?}");
        simulate(0, async |sim| {
            let worker = Worker {
                readers: [Pace::Quick, Pace::Slow(5 * MS), Pace::Paused(600 * SECOND)]
                    .map(Reader::new)
                    .into(),
                books: Arc::default(),
            };
            let router = Router::from(WorkServer::new(worker.clone())).max_inbound_bytes(64 * MIB);
            test(
                WorkClient::new(open(&sim, router, transport).await?),
                worker,
            )
            .await
        });
    }
}

#[test]
fn large_responses_after_small_ones_stay_within_the_total() {
    on_each_line(async |work, worker| {
        work.once(job(QUICK, 10), data(0)).await?;
        try_join_all((0..40).map(async |_| {
            let response = work.once(job(SLOW, 4 * MIB), data(0)).await?;
            worker.books.lock().unwrap().unread_bytes -= response.len();
            Result::<()>::Ok(())
        }))
        .await?;
        let peak_bytes = worker.books.lock().unwrap().peak_unread_bytes;
        assert!(peak_bytes <= 64 * MIB, "{peak_bytes}");
        Ok(())
    });
}

#[test]
fn one_large_response_does_not_throttle_idle_calls() {
    on_each_line(async |work, _| {
        work.once(job(QUICK, 8 * MIB), data(0)).await?;
        let idle = try_join_all((0..300).map(|_| work.once(job(IDLE, 10), data(0))));
        tokio::select! {
            biased;
            _ = idle => unreachable!(),
            quick = timeout(5 * SECOND, work.once(job(QUICK, 10), data(0))) => quick.unwrap().map(drop),
        }
    });
}

#[test]
fn a_client_may_open_all_downloads_before_it_reads_them() {
    on_each_line(async |work, _| {
        let opened = try_join_all((0..20).map(|_| work.download(job(QUICK, 4 * MIB))));
        let streams = timeout(5 * SECOND, opened).await.unwrap()?;
        let read = try_join_all(streams.into_iter().map(|it| it.collect()));
        timeout(5 * SECOND, read).await.unwrap().map(drop)
    });
}
