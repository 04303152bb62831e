//! The runners of a server. Each task of shuttle has a thread of its own, so a worker is always free.

use std::{future::poll_fn, sync::Arc};

use futures_util::FutureExt as _;
use shuttle::{
    future::block_on,
    rand::{Rng as _, thread_rng},
    sync::Barrier,
};

use self::runners::{MAX_BATCH_TIME, Runners};

checked!(runners);

/// Queues two batches. The calls whose bit is set in `busy` hold their threads until the writer has had its turn, and all calls have begun.
fn run_batches(busy: u32) {
    let mut runners = Runners::default();
    let end = Arc::new(Barrier::new(busy.count_ones() as usize + 1));
    let (begins, begun) = shuttle::sync::mpsc::channel();
    for batch in [0..3, 3..CALLS] {
        for call in batch {
            let (end, begins) = (Arc::clone(&end), begins.clone());
            runners.push(Box::pin(async move {
                begins.send(call).unwrap();
                if thread_rng().gen_bool(0.1) {
                    // The first poll moves the clock.
                    tokio::time::advance(MAX_BATCH_TIME).now_or_never();
                }
                if busy & (1 << call) != 0 {
                    end.wait();
                }
            }));
        }
        runners.end_batch();
        block_on(poll_fn(|cx| runners.poll_batch(cx)));
    }
    drop(runners);
    let mut calls = Vec::from_iter(begun.iter().take(CALLS));
    calls.sort_unstable();
    assert_eq!(calls, Vec::from_iter(0..CALLS));
    end.wait();
}

/// Runs the schedules on a paused clock, so that they repeat.
fn check(test: fn()) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let _clock = runtime.enter();
    crate::check(test);
}

const CALLS: usize = 5;

#[test]
fn calls_and_the_writer_wait_for_no_busy_call() {
    check(|| run_batches(0b11111));
    check(|| run_batches(0b10100));
    check(|| run_batches(0b01001));
}

#[test]
fn no_call_is_lost_while_runners_end() {
    check(|| run_batches(0));
}
