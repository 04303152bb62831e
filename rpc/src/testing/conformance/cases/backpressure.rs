//! Backpressure: a slow reader stops the writer of its stream, in both directions, and does not affect other calls.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures_util::future::join_all;

use super::super::{
    bed::TestBed,
    harness::Queued,
    item::{item, number},
    plan::{Action, Plan},
    probe::soon,
    service::Conformance,
};
use crate::{Context, Streaming, platform::spawn};

const ITEM_BYTES: usize = 10_000;

/// Maximum number of buffered bytes of a stream in addition to the windows of the transport: one batch that is being encoded, one that is
/// being read, and a few items.
const SLACK_BYTES: usize = 4 * 64 * 1024;

/// Returns the maximum number of items that can be in transit while the receiver does not read.
fn most(bed: &TestBed) -> usize {
    match bed.connected.queued {
        Queued::Nothing(_) => bed.connected.ahead_bytes / ITEM_BYTES + 1,
        Queued::Unknown(_) | Queued::Bytes(_) => {
            (bed.connected.ahead_bytes + SLACK_BYTES) / ITEM_BYTES
        }
    }
}

/// Checks that each side has queued at least one message of this size, and no more than the limits for the given number of calls and for
/// large messages allow.
fn check_queued(bed: &TestBed, calls: usize, message_bytes: usize) {
    let Queued::Bytes(queues) = &bed.connected.queued else {
        return;
    };
    // One more call is included for control messages between the two sides.
    let small = (calls + 1) * queues.call_limit_bytes;
    let (received, sent) = if message_bytes > queues.call_limit_bytes {
        let all = calls * message_bytes;
        (
            queues.received_limit_bytes.min(all),
            queues.sent_limit_bytes.min(all),
        )
    } else {
        (0, 0)
    };
    queues.check(
        message_bytes..=small + received,
        message_bytes..=small + sent,
    );
}

pub(super) async fn a_slow_reader_stops_the_server(bed: &TestBed) {
    let client = bed.plan(Plan::during([Action::Endless(ITEM_BYTES)]));
    let responses = client.give(&bed.cx, Bytes::new());
    let mut responses = responses.await.unwrap();
    let mut read = 0;
    for _ in 0..3 {
        let given = bed.subject.given.settles().await;
        assert!(
            given - read <= most(bed),
            "{given} items were given and {read} read: more than {} are under way",
            most(bed)
        );
        // A reader that continues receives all items in order.
        for _ in 0..2 * most(bed) {
            let item = soon("an item for a reader", responses.next()).await;
            assert_eq!(number(&item.unwrap().unwrap()), read as u64);
            read += 1;
        }
    }
    check_queued(bed, 1, ITEM_BYTES);
    drop(responses);
    bed.subject.dropped.reaches(1).await;
}

pub(super) async fn a_slow_handler_stops_the_client(bed: &TestBed) {
    let client = bed.plan(Plan::before([Action::Wait]));
    let sent = Arc::new(AtomicU64::new(0));
    let total = 2 * most(bed) as u64;
    let counter = Arc::clone(&sent);
    let requests = Streaming::from_iter((0..total).map(move |number| {
        counter.fetch_add(1, Ordering::SeqCst);
        item(number, ITEM_BYTES)
    }));
    let call = spawn(async move { client.take(&Context::background(), requests).await });
    bed.subject.started.reaches(1).await;
    let mut before = u64::MAX;
    while before != sent.load(Ordering::SeqCst) {
        before = sent.load(Ordering::SeqCst);
        bed.subject.taken.settles().await;
    }
    assert!(
        before <= most(bed) as u64,
        "{before} items were sent and none read: more than {} are under way",
        most(bed)
    );
    bed.subject.release();
    let answer = soon("the answer to a client that was held back", call).await;
    assert_eq!(answer.unwrap().unwrap().items, total);
    check_queued(bed, 1, ITEM_BYTES);
}

pub(super) async fn an_exchange_is_stopped_by_either_side(bed: &TestBed) {
    // The client sends requests but does not read responses. The echo stops first, and then the request stream.
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let total = 3 * most(bed) as u64;
    let requests = Streaming::from_iter((0..total).map(move |number| {
        counter.fetch_add(1, Ordering::SeqCst);
        item(number, ITEM_BYTES)
    }));
    let responses = bed.client.chat(&bed.cx, requests).await;
    let mut before = u64::MAX;
    while before != sent.load(Ordering::SeqCst) {
        before = sent.load(Ordering::SeqCst);
        bed.subject.taken.settles().await;
    }
    assert!(before <= 2 * most(bed) as u64, "{before} items were sent");
    let mut responses = responses.unwrap();
    for expected in 0..total {
        let item = soon("an item for a reader", responses.next()).await;
        assert_eq!(number(&item.unwrap().unwrap()), expected);
    }
    assert!(responses.next().await.is_none());
    check_queued(bed, 1, ITEM_BYTES);
}

pub(super) async fn stalled_streams_stop_nobody_else(bed: &TestBed) {
    const STALLED: usize = 50;
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::during([Action::Endless(ITEM_BYTES)]));
    let mut stalled = Vec::new();
    for _ in 0..STALLED {
        let responses = soon("one more stream", client.give(&cx, Bytes::new())).await;
        stalled.push(responses.unwrap());
    }
    bed.subject.given.settles().await;
    for size in [8, 1000, 200_000] {
        let data = item(1, size);
        let answer = soon("a call beside streams that nobody reads", async {
            bed.client.echo(data.clone()).await
        });
        assert_eq!(answer.await.unwrap(), data);
    }
    // Each stream continues where it had stopped.
    for responses in &mut stalled {
        for expected in 0..10 {
            let item = soon("an item of a stream that stood", responses.next()).await;
            assert_eq!(number(&item.unwrap().unwrap()), expected);
        }
    }
    drop(stalled);
    bed.subject.dropped.reaches(STALLED).await;
    // At most one further call was active at any time.
    check_queued(bed, STALLED + 1, ITEM_BYTES);
}

pub(super) async fn large_messages_that_are_held_stop_nobody_else(bed: &TestBed) {
    const HELD: usize = 8;
    const LARGE_BYTES: usize = 9 << 20;
    // Each reader receives one large message and does not read further.
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::during([
        Action::Items(1, LARGE_BYTES),
        Action::Items(1, 8),
    ]));
    let held = join_all((0..HELD).map(async |_| {
        let mut responses = client.give(&cx, Bytes::new()).await.unwrap();
        let item = soon("one more large message", responses.next()).await;
        assert_eq!(item.unwrap().unwrap().len(), LARGE_BYTES);
        responses
    }));
    for responses in held.await {
        assert_eq!(responses.collect().await.unwrap().len(), 1);
    }
    check_queued(bed, HELD, LARGE_BYTES);
}
