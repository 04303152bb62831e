//! Many calls at once.

use bytes::Bytes;

use super::super::{
    bed::TestBed,
    item::{item, number},
    plan::{Action, Plan},
    probe::soon,
    service::{Conformance, ConformanceClient},
};
use crate::{
    Context, Streaming,
    platform::{JoinSet, spawn},
};

pub(super) async fn a_thousand_calls_in_mixed_shapes(bed: &TestBed) {
    let client = bed.plan(Plan::during([Action::Items(20, 100)]));
    run(1000, |number| {
        mixed(client.clone(), bed.client.clone(), number)
    })
    .await;
    assert_eq!(bed.subject.dropped.get(), 0);
}

pub(super) async fn a_thousand_calls_that_all_wait(bed: &TestBed) {
    // All calls must be in their handlers at the same time.
    let client = bed.plan(Plan {
        before: vec![Action::Wait],
        during: vec![Action::Items(3, 8)],
    });
    let subject = std::sync::Arc::clone(&bed.subject);
    let releaser = spawn(async move {
        subject.started.reaches(1000).await;
        subject.release();
    });
    run(1000, |number| {
        let client = client.clone();
        async move {
            let cx = Context::background();
            if number % 2 == 0 {
                let data = item(number, 100);
                assert_eq!(client.call(&cx, data.clone()).await.unwrap(), data);
            } else {
                let responses = client.give(&cx, Bytes::new()).await.unwrap();
                assert_eq!(responses.collect().await.unwrap().len(), 3);
            }
        }
    })
    .await;
    releaser.await.unwrap();
    assert_eq!(bed.subject.dropped.get(), 0);
}

pub(super) async fn five_thousand_callers(bed: &TestBed) {
    // There are more calls than a transport allows at the same time. They must wait, and none may be refused.
    run(5000, |number| {
        let client = bed.client.clone();
        async move {
            let data = item(number, 100);
            assert_eq!(client.echo(data.clone()).await.unwrap(), data);
        }
    })
    .await;
}

pub(super) async fn three_thousand_streams(bed: &TestBed) {
    let client = bed.plan(Plan::during([Action::Items(3, 8)]));
    run(3000, |_| {
        let client = client.clone();
        async move {
            let responses = client.give(&Context::background(), Bytes::new()).await;
            assert_eq!(responses.unwrap().collect().await.unwrap().len(), 3);
        }
    })
    .await;
    bed.subject.done.reaches(3000).await;
    assert_eq!(bed.subject.dropped.get(), 0);
}

/// Makes the given number of calls, each in its own task.
async fn run<F: Future<Output = ()> + Send + 'static>(count: u64, call: impl Fn(u64) -> F) {
    let mut calls = JoinSet::new();
    for number in 0..count {
        calls.spawn(call(number));
    }
    while let Some(done) = soon("one of many calls", calls.join_next()).await {
        if let Err(error) = done {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

async fn mixed(giving: ConformanceClient, client: ConformanceClient, n: u64) {
    let cx = Context::background();
    match n % 5 {
        0 => {
            let data = item(n, 10 + n as usize);
            assert_eq!(client.call(&cx, data.clone()).await.unwrap(), data);
        }
        1 => {
            let data = item(n, if n % 20 == 1 { 70_000 } else { 700 });
            assert_eq!(client.echo(data.clone()).await.unwrap(), data);
        }
        2 => {
            let responses = giving.give(&cx, Bytes::new()).await.unwrap();
            let items = responses.collect().await.unwrap();
            assert!(items.iter().map(number).eq(0..20));
        }
        3 => {
            let requests = Streaming::from_iter((0..20).map(|n| item(n, 100)));
            assert_eq!(client.take(&cx, requests).await.unwrap().items, 20);
        }
        _ => {
            let requests = Streaming::from_iter((0..20).map(|n| item(n, 100)));
            let responses = client.chat(&cx, requests).await.unwrap();
            let items = responses.collect().await.unwrap();
            assert!(items.iter().map(number).eq(0..20));
        }
    }
}
