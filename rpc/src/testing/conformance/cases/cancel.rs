//! Cancellation: dropping a call or one of its streams drops the handler and does not affect other calls.

use std::{future::Future, pin::pin};

use bytes::Bytes;

use super::super::{
    bed::{TestBed, check},
    item::item,
    plan::{Action, Plan},
    probe::soon,
    service::Conformance,
};
use crate::{Code, Context, Streaming, platform::JoinSet};

/// Polls `call` until `begun` completes, and then drops it.
async fn drop_when(call: impl Future, begun: impl Future<Output = ()>) {
    let mut call = pin!(call);
    tokio::select! {
        _ = &mut call => panic!("the call must not be answered"),
        () = begun => {}
    }
}

pub(super) async fn a_dropped_call_drops_its_handler(bed: &TestBed) {
    let cx = bed.cx.clone();
    for (round, size) in [8, 200_000].into_iter().enumerate() {
        let client = bed.plan(Plan::before([Action::Hang]));
        let call = client.call(&cx, item(0, size));
        drop_when(call, bed.subject.started.reaches(round + 1)).await;
        bed.subject.dropped.reaches(round + 1).await;
        soon("the end of the context", bed.subject.context(0).cancelled()).await;
    }
    bed.still_works().await;
}

pub(super) async fn a_dropped_response_stream_drops_its_handler(bed: &TestBed) {
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::during([Action::Items(3, 8), Action::Hang]));
    let mut responses = client.give(&cx, Bytes::new()).await.unwrap();
    for _ in 0..3 {
        let item = soon("an item", responses.next()).await;
        item.unwrap().unwrap();
    }
    assert_eq!(bed.subject.dropped.get(), 0);
    drop(responses);
    bed.subject.dropped.reaches(1).await;
    soon("the end of the context", bed.subject.context(0).cancelled()).await;
    bed.still_works().await;
}

pub(super) async fn a_response_stream_dropped_unread_drops_its_handler(bed: &TestBed) {
    let cx = bed.cx.clone();
    // The handler first waits, and then is blocked because the client does not read its responses.
    for (round, action) in [Action::Hang, Action::Endless(10_000)]
        .into_iter()
        .enumerate()
    {
        let client = bed.plan(Plan::during([action]));
        let responses = client.give(&cx, Bytes::new()).await.unwrap();
        bed.subject.given.settles().await;
        drop(responses);
        bed.subject.dropped.reaches(round + 1).await;
    }
    bed.still_works().await;
}

pub(super) async fn a_dropped_call_with_requests_drops_its_handler(bed: &TestBed) {
    let cx = bed.cx.clone();
    let (sender, requests) = Streaming::strict_channel(1);
    let begun = async {
        sender.send(item(0, 8)).await.unwrap();
        bed.subject.taken.reaches(1).await;
    };
    drop_when(bed.client.take(&cx, requests), begun).await;
    bed.subject.ended.reaches(1).await;
    soon("the end of the request stream", sender.closed()).await;
    bed.still_works().await;
}

pub(super) async fn a_call_with_requests_that_are_always_ready(bed: &TestBed) {
    let cx = bed.cx.clone();
    let endless = Streaming::from_iter((0..).map(|number| item(number, 1000)));
    drop_when(
        bed.client.take(&cx, endless),
        bed.subject.taken.reaches(100),
    )
    .await;
    bed.subject.ended.reaches(1).await;
    bed.still_works().await;
}

pub(super) async fn a_dropped_exchange_drops_its_handler(bed: &TestBed) {
    let cx = bed.cx.clone();
    let (sender, requests) = Streaming::strict_channel(1);
    let mut responses = bed.client.chat(&cx, requests).await.unwrap();
    sender.send(item(0, 8)).await.unwrap();
    let item = soon("the echo", responses.next()).await;
    item.unwrap().unwrap();
    drop(responses);
    bed.subject.ended.reaches(1).await;
    soon("the end of the request stream", sender.closed()).await;
    bed.still_works().await;
}

pub(super) async fn a_dropped_exchange_that_was_not_answered(bed: &TestBed) {
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::before([Action::Hang]));
    // The client has ended its requests and waits.
    let requests = Streaming::from_iter([item(0, 8)]);
    drop_when(client.chat(&cx, requests), bed.subject.started.reaches(1)).await;
    bed.subject.dropped.reaches(1).await;
    // The client has already received its response stream.
    let (sender, requests) = Streaming::strict_channel(1);
    let responses = soon("a stream", client.chat(&cx, requests)).await;
    bed.subject.started.reaches(2).await;
    drop(responses);
    bed.subject.dropped.reaches(2).await;
    soon("the end of the request stream", sender.closed()).await;
}

pub(super) async fn of_one_call_leaves_the_others(bed: &TestBed) {
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::before([Action::Wait]));
    let mut calls = JoinSet::new();
    for number in 0..20 {
        let client = client.clone();
        calls.spawn(async move {
            let data = item(number, 8);
            let back = client.call(&Context::background(), data.clone()).await;
            assert_eq!(back.unwrap(), data);
        });
    }
    bed.subject.started.reaches(20).await;
    let hanging = bed.plan(Plan::before([Action::Hang]));
    let call = hanging.call(&cx, Bytes::new());
    drop_when(call, bed.subject.started.reaches(21)).await;
    bed.subject.dropped.reaches(1).await;
    bed.subject.release();
    while let Some(done) = soon("the other calls", calls.join_next()).await {
        done.unwrap();
    }
    assert_eq!(bed.subject.dropped.get(), 1);
}

pub(super) async fn at_any_point(bed: &TestBed) {
    // Each call is polled a different number of times before it is dropped. Nothing may remain of it.
    let cx = bed.cx.clone();
    let waiting = bed.plan(Plan {
        before: vec![Action::Wait],
        during: vec![Action::Items(5, 8), Action::Hang],
    });
    bed.subject.release();
    for polls in 0..60 {
        let data = item(polls as u64, if polls % 3 == 0 { 100_000 } else { 8 });
        poll_times(waiting.call(&cx, data.clone()), polls).await;
        poll_times(async { drop(waiting.give(&cx, data.clone()).await) }, polls).await;
        let requests = Streaming::from_iter((0..10).map(|number| item(number, 8)));
        poll_times(waiting.take(&cx, requests), polls).await;
        let requests = Streaming::from_iter((0..10).map(|number| item(number, 8)));
        poll_times(async { drop(waiting.chat(&cx, requests).await) }, polls).await;
    }
    bed.still_works().await;
    // Calls that were sent but not yet received still start and end their handlers.
    let ended = async {
        loop {
            let started = bed.subject.started.settles().await;
            if bed.subject.ended.get() == started {
                break;
            }
        }
    };
    soon("the end of every handler", ended).await;
}

async fn poll_times(call: impl Future, polls: usize) {
    let mut call = pin!(call);
    for _ in 0..polls {
        let polled = std::future::poll_fn(|cx| std::task::Poll::Ready(call.as_mut().poll(cx)));
        if polled.await.is_ready() {
            return;
        }
        tokio::task::yield_now().await;
    }
}

pub(super) async fn of_five_hundred_calls_at_once(bed: &TestBed) {
    let client = bed.plan(Plan {
        before: vec![],
        during: vec![Action::Hang],
    });
    let hanging = bed.plan(Plan::before([Action::Hang]));
    for round in 1..=3 {
        let mut calls = JoinSet::new();
        for number in 0..500_u64 {
            let (client, hanging) = (client.clone(), hanging.clone());
            calls.spawn(async move {
                let cx = Context::background();
                if number % 2 == 0 {
                    let _ = hanging.call(&cx, item(number, 8)).await;
                } else {
                    let responses = client.give(&cx, Bytes::new()).await.unwrap();
                    let _ = responses.collect().await;
                }
            });
        }
        bed.subject.started.reaches(500 * round).await;
        soon("the end of the tasks", calls.shutdown()).await;
        bed.subject.dropped.reaches(500 * round).await;
    }
    bed.still_works().await;
}

pub(super) async fn frees_the_places_of_calls(bed: &TestBed) {
    // The number is close to the limit of concurrent calls of a transport. Several such groups follow each other without waiting for the
    // end of the previous ones.
    const CALLS: usize = 1000;
    let hanging = bed.plan(Plan::before([Action::Hang]));
    for _ in 0..4 {
        let mut calls = JoinSet::new();
        let before = bed.subject.started.get();
        for number in 0..CALLS as u64 {
            let client = hanging.clone();
            calls.spawn(async move {
                let cx = Context::background();
                client.call(&cx, item(number, 8)).await.map(drop)
            });
        }
        let full = bed.subject.started.reaches(before + CALLS);
        tokio::select! {
            () = full => {}
            Some(ended) = calls.join_next() => panic!("a call that hangs ended: {ended:?}"),
        }
        calls.shutdown().await;
    }
    bed.subject.dropped.reaches(4 * CALLS).await;
    bed.still_works().await;
}

pub(super) async fn is_inherited(bed: &TestBed) {
    let cx = bed.cx.clone();
    let inner = bed.subject.add_plan(Plan::before([Action::Hang]));
    let client = bed.plan(Plan::before([Action::Call(inner)]));
    let call = client.call(&cx, Bytes::new());
    drop_when(call, bed.subject.started.reaches(2)).await;
    bed.subject.dropped.reaches(2).await;

    // A call whose parent call has ended must not start.
    let ended = bed.subject.context(1);
    soon("the end of the context", ended.cancelled()).await;
    let status = bed.client.call(&ended, Bytes::new()).await.unwrap_err();
    check(&status, Code::Cancelled, "on whose behalf");
    assert!(!status.was_accepted());
}

pub(super) async fn never_follows_a_good_end(bed: &TestBed) {
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::during([Action::Items(3, 8)]));
    for _ in 0..50 {
        client.call(&cx, Bytes::new()).await.unwrap();
        let items = client.give(&cx, Bytes::new()).await.unwrap();
        assert_eq!(items.collect().await.unwrap().len(), 3);
    }
    bed.subject.done.reaches(100).await;
    assert_eq!(bed.subject.dropped.get(), 0);
}
