//! Thousands of calls that the client or the server cancels, next to calls that must succeed.

use std::{
    env,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use blixard_harness::lasting::{Handler, Lasting as _, LastingClient};
use blixard_harness::net::{dial, serve, soon};
use blixard_harness::process::{alone, resident_bytes};
use blixard_rpc::{CallOptions, Code, Streaming, transport::iroh::IrohConnection};
use bytes::Bytes;
use futures_util::poll;
use tokio::{
    task::{JoinSet, yield_now},
    time::{MissedTickBehavior, interval},
};

/// Returns the duration of the test on an idle machine, in seconds. `CANCELLED_SECONDS=60` makes it longer.
fn seconds() -> u64 {
    let named = env::var("CANCELLED_SECONDS").ok();
    named.map_or(2, |seconds| seconds.parse().unwrap())
}

/// Starts a call that the client or the server ends early.
async fn cancel(client: &LastingClient<IrohConnection>, number: u64) {
    let small = Bytes::from_static(b"given up");
    match number % 7 {
        // The client drops the call after sending it. Large requests have a stream of their own.
        0 => {
            let bytes = if number.is_multiple_of(5) { 70_000 } else { 10 };
            let mut call = Box::pin(client.echo(vec![7; bytes].into(), 10_000));
            assert!(poll!(&mut call).is_pending());
            yield_now().await;
        }
        // The client drops the response stream, at once or after the first number.
        1 => drop(client.count(1000, 1).await.unwrap()),
        2 => {
            let mut numbers = client.count(1000, 1).await.unwrap();
            assert_eq!(numbers.next().await.unwrap().unwrap(), 1);
        }
        // The response arrives at about the time of the deadline.
        3 | 4 => {
            let soon = CallOptions::new().deadline(Duration::from_millis(5));
            let late = client.with(soon).echo(small, 5).await;
            assert!(late.map_or_else(|it| it.code() == Code::DeadlineExceeded, |_| true));
        }
        // The handler refuses the upload after the first number.
        5 => {
            let refused = client.reject(Streaming::from_iter(0..1000)).await;
            assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
        }
        // The client drops the upload.
        _ => {
            let (sender, numbers) = Streaming::strict_channel(1);
            let mut call = Box::pin(client.sum(numbers));
            assert!(poll!(&mut call).is_pending());
            let _ = sender.send(1).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_cancellations_a_second_affect_no_other_call() {
    if !alone() {
        return;
    }
    let server = serve(Handler::router()).await;
    let connection = dial(&server).await;
    connection.hello().await.unwrap();
    let client = LastingClient::new(connection.clone());
    let stop = Arc::new(AtomicBool::new(false));
    let mut honest = JoinSet::new();
    for number in 0..8_u8 {
        let (client, stop) = (client.clone(), Arc::clone(&stop));
        honest.spawn(async move {
            let mut calls = 0_u32;
            while !stop.load(Ordering::Relaxed) {
                let bytes = if number == 0 { 70_000 } else { 100 };
                let data = Bytes::from(vec![number; bytes]);
                assert_eq!(soon(client.echo(data.clone(), 10)).await.unwrap(), data);
                calls += 1;
            }
            calls
        });
    }
    let (mut cancelled, mut before) = (JoinSet::new(), None);
    let total = 1000 * seconds();
    let mut each = interval(Duration::from_millis(5));
    // A busy machine takes longer for the same number of cancellations.
    each.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut number = 0;
    while number < total {
        each.tick().await;
        for _ in 0..5 {
            let client = client.clone();
            cancelled.spawn(async move { cancel(&client, number).await });
            number += 1;
        }
        while let Some(done) = cancelled.try_join_next() {
            done.unwrap();
        }
        // By now caches and pools have reached their full size.
        if before.is_none() && number > total / 2 {
            before = resident_bytes();
        }
    }
    while let Some(done) = soon(cancelled.join_next()).await {
        done.unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let mut calls = 0;
    while let Some(done) = soon(honest.join_next()).await {
        calls += done.unwrap();
    }
    println!("{number} calls were cancelled, and {calls} other calls were answered");
    assert!(connection.close_status().is_none());
    if let (Some(before), Some(after)) = (before, resident_bytes()) {
        let grown = after.saturating_sub(before);
        println!(
            "the memory grew from {} MiB by {} KiB",
            before >> 20,
            grown >> 10
        );
        assert!(grown < 64 << 20, "the memory grew by {grown} bytes");
    }
}
