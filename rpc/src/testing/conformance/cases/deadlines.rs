//! Deadlines: on both sides, over whole streams, in the past, and inherited.

use std::time::Duration;

use bytes::Bytes;

use super::super::{
    bed::{TestBed, check},
    item::item,
    plan::{Action, PLAN, Plan},
    probe::soon,
    service::{Conformance, ConformanceClient},
};
use crate::{
    CallOptions, Code, Context, Dispatch, Result, Status, Streaming,
    platform::{Instant, sleep},
};

/// Long enough for a call to reach its handler in most runs, for cases that do not depend on it.
const DEADLINE: Duration = Duration::from_millis(250);

/// Long enough for a call to reach its handler and return its first items, even on a very busy machine.
const STREAM_DEADLINE: Duration = Duration::from_secs(1);

fn within(client: &ConformanceClient, deadline: Duration) -> ConformanceClient {
    client.with(CallOptions::new().deadline(deadline))
}

async fn read_all(responses: Result<Streaming<Bytes>>) -> Status {
    let mut responses = match responses {
        Ok(responses) => responses,
        Err(status) => return status,
    };
    loop {
        match responses.next().await {
            Some(Ok(_)) => {}
            Some(Err(status)) => {
                assert!(responses.next().await.is_none(), "an error is the end");
                return status;
            }
            None => panic!("the stream ended before its deadline"),
        }
    }
}

pub(super) async fn unary(bed: &TestBed) {
    let client = within(&bed.plan(Plan::before([Action::Hang])), STREAM_DEADLINE);
    let began = Instant::now();
    let call = client.call(&bed.cx, Bytes::new());
    let status = soon("the deadline", call).await.unwrap_err();
    check(&status, Code::DeadlineExceeded, "deadline");
    assert!(began.elapsed() >= STREAM_DEADLINE, "not before its time");
    bed.subject.dropped.reaches(1).await;
    soon("the end of the context", bed.subject.context(0).cancelled()).await;
    bed.still_works().await;
}

pub(super) async fn of_large_requests_and_responses(bed: &TestBed) {
    let client = within(&bed.plan(Plan::before([Action::Hang])), STREAM_DEADLINE);
    let call = client.call(&bed.cx, item(0, 1 << 20));
    let status = soon("the deadline", call).await.unwrap_err();
    check(&status, Code::DeadlineExceeded, "deadline");
    bed.subject.ended.reaches(bed.subject.started.get()).await;
    bed.still_works().await;
}

pub(super) async fn over_a_whole_response_stream(bed: &TestBed) {
    let plan = Plan::during([Action::Items(3, 8), Action::Hang]);
    let client = within(&bed.plan(plan), STREAM_DEADLINE);
    let began = Instant::now();
    let responses = client.give(&bed.cx, Bytes::new()).await;
    let status = soon("the deadline", read_all(responses)).await;
    check(&status, Code::DeadlineExceeded, "deadline");
    assert!(began.elapsed() >= STREAM_DEADLINE, "not before its time");
    bed.subject.dropped.reaches(1).await;
}

pub(super) async fn over_a_stream_that_is_always_ready(bed: &TestBed) {
    let plan = Plan::during([Action::Endless(100)]);
    let client = within(&bed.plan(plan), STREAM_DEADLINE);
    let responses = client.give(&bed.cx, Bytes::new()).await;
    let status = soon("the deadline", read_all(responses)).await;
    check(&status, Code::DeadlineExceeded, "deadline");
    bed.subject.dropped.reaches(1).await;
}

pub(super) async fn over_items_that_came_in_time(bed: &TestBed) {
    let plan = Plan::during([Action::Items(100, 8)]);
    let client = within(&bed.plan(plan), STREAM_DEADLINE);
    let mut responses = client.give(&bed.cx, Bytes::new()).await.unwrap();
    responses.next().await.unwrap().unwrap();
    // All further items may have been received already. The deadline still applies to a client that reads them slowly.
    sleep(STREAM_DEADLINE).await;
    let next = responses.next().await.unwrap();
    check(&next.unwrap_err(), Code::DeadlineExceeded, "deadline");
    assert!(responses.next().await.is_none(), "an error is the end");
}

pub(super) async fn over_a_whole_request_stream(bed: &TestBed) {
    let client = within(&bed.client, DEADLINE);
    let (sender, requests) = Streaming::strict_channel(1);
    let cx = bed.cx.clone();
    let (total, ()) = soon("the deadline", async {
        tokio::join!(client.take(&cx, requests), async {
            sender.send(item(0, 8)).await.unwrap();
            // The request stream must be dropped with the call.
            sender.closed().await;
        })
    })
    .await;
    check(&total.unwrap_err(), Code::DeadlineExceeded, "deadline");
    bed.subject.ended.reaches(bed.subject.started.get()).await;
}

pub(super) async fn over_both_streams(bed: &TestBed) {
    let client = within(&bed.client, STREAM_DEADLINE);
    let (sender, requests) = Streaming::strict_channel(1);
    let cx = bed.cx.clone();
    let (status, ()) = soon("the deadline", async {
        tokio::join!(
            async { read_all(client.chat(&cx, requests).await).await },
            async {
                let mut number = 0;
                while sender.send(item(number, 8)).await.is_ok() {
                    number += 1;
                }
            }
        )
    })
    .await;
    check(&status, Code::DeadlineExceeded, "deadline");
    bed.subject.ended.reaches(bed.subject.started.get()).await;
}

pub(super) async fn are_kept_by_the_server_too(bed: &TestBed) {
    // The request is sent without the client, so that only the server enforces the deadline.
    let deadline = || Some(Instant::now() + DEADLINE);
    for (method, plan) in [
        ("Call", Plan::before([Action::Hang])),
        ("Give", Plan::before([Action::Hang])),
        ("Give", Plan::during([Action::Items(2, 8), Action::Hang])),
    ] {
        let mut request = bed.request(method, plan, &Bytes::new());
        request.deadline = deadline();
        let status = soon("the server's deadline", async {
            let mut response = bed.connected.channel.dispatch(request).await?;
            while let Some(message) = response.body.next().await {
                message?;
            }
            Ok::<_, Status>(())
        })
        .await
        .expect_err("the call must not be answered");
        check(&status, Code::DeadlineExceeded, "deadline");
    }
    bed.subject.ended.reaches(bed.subject.started.get()).await;
    bed.still_works().await;
}

pub(super) async fn that_have_passed_begin_nothing(bed: &TestBed) {
    let client = within(&bed.client, Duration::ZERO);
    let cx = bed.cx.clone();
    let statuses = soon("calls that are too late", async {
        [
            client.call(&cx, Bytes::new()).await.unwrap_err(),
            client.give(&cx, Bytes::new()).await.unwrap_err(),
            client.take(&cx, Streaming::empty()).await.unwrap_err(),
            client.chat(&cx, Streaming::empty()).await.unwrap_err(),
        ]
    });
    for status in statuses.await {
        check(&status, Code::DeadlineExceeded, "before the call began");
        assert!(!status.was_accepted());
    }
    bed.still_works().await;
    assert_eq!(bed.subject.started.get(), 0);
}

pub(super) async fn that_have_passed_are_seen_by_the_server(bed: &TestBed) {
    let mut request = bed.request("Call", Plan::before([Action::Hang]), &Bytes::new());
    request.deadline = Some(Instant::now());
    let dispatched = bed.connected.channel.dispatch(request);
    let status = soon("the server's deadline", dispatched).await.unwrap_err();
    check(&status, Code::DeadlineExceeded, "deadline");
    assert_eq!(bed.subject.started.get(), 0);
}

pub(super) async fn of_the_method_hold_unless_another_is_said(bed: &TestBed) {
    let cx = bed.cx.clone();
    let client = bed.plan(Plan::before([Action::Hang]));
    let status = soon("the method's deadline", client.hasty(&cx, Bytes::new())).await;
    check(&status.unwrap_err(), Code::DeadlineExceeded, "deadline");

    let client = within(&bed.client, Duration::from_secs(100));
    client.hasty(&cx, Bytes::new()).await.unwrap();
    let remaining = bed.subject.context(0).remaining().unwrap();
    assert!(remaining > Duration::from_secs(50), "{remaining:?}");
}

pub(super) async fn are_what_the_handler_sees(bed: &TestBed) {
    let cx = bed.cx.clone();
    bed.client.call(&cx, Bytes::new()).await.unwrap();
    assert_eq!(bed.subject.context(0).deadline(), None);

    let minute = Duration::from_secs(60);
    let began = Instant::now();
    let client = within(&bed.client, minute);
    client.call(&cx, Bytes::new()).await.unwrap();
    let ended = Instant::now();
    let deadline = bed.subject.context(0).deadline().unwrap();
    // The deadline is sent as the remaining time, so it may differ only by the time of the transfer.
    let slack = Duration::from_millis(1);
    assert!(deadline + slack >= began + minute);
    assert!(deadline <= ended + minute + slack);

    // A deadline beyond the range of the clock must be treated as no deadline.
    let client = within(&bed.client, Duration::MAX);
    client.call(&cx, Bytes::new()).await.unwrap();
}

pub(super) async fn are_inherited(bed: &TestBed) {
    let inner = bed.subject.add_plan(Plan::before([Action::Hang]));
    let client = within(
        &bed.plan(Plan::before([Action::Call(inner)])),
        STREAM_DEADLINE,
    );
    let call = client.call(&bed.cx, Bytes::new());
    let status = soon("the deadline", call).await.unwrap_err();
    check(&status, Code::DeadlineExceeded, "deadline");
    // The outer handler is either dropped or receives the error of the inner call first.
    bed.subject.started.reaches(2).await;
    for context in [bed.subject.context(1), bed.subject.context(0)] {
        soon("the end of the context", context.cancelled()).await;
    }
    let inner = bed.subject.context(0).deadline();
    let inner = inner.expect("the inner call has the deadline of the outer one");
    assert!(inner <= Instant::now() + STREAM_DEADLINE, "not extended");
}

pub(super) async fn of_the_handler_bound_longer_ones(bed: &TestBed) {
    let parent = Context::with_deadline(DEADLINE);
    let client = within(
        &bed.plan(Plan::before([Action::Hang])),
        Duration::from_secs(60),
    );
    let status = soon("the parent's deadline", client.call(&parent, Bytes::new())).await;
    check(&status.unwrap_err(), Code::DeadlineExceeded, "deadline");
    bed.subject.ended.reaches(bed.subject.started.get()).await;
}

pub(super) async fn end_one_way_calls_at_the_server(bed: &TestBed) {
    let client = within(&bed.plan(Plan::before([Action::Hang])), STREAM_DEADLINE);
    client.note(&bed.cx, Bytes::new()).await;
    bed.subject.started.reaches(1).await;
    bed.subject.dropped.reaches(1).await;
}

pub(super) async fn that_are_met_do_no_harm(bed: &TestBed) {
    let plan = bed.subject.add_plan(Plan::during([Action::Items(10, 8)]));
    let client = bed.client.with(
        CallOptions::new()
            .deadline(Duration::from_secs(60))
            .metadata(PLAN, plan.to_string()),
    );
    let cx = bed.cx.clone();
    for _ in 0..20 {
        client.call(&cx, Bytes::new()).await.unwrap();
        let items = client.give(&cx, Bytes::new()).await.unwrap();
        assert_eq!(items.collect().await.unwrap().len(), 10);
    }
    bed.subject.done.reaches(40).await;
    assert_eq!(bed.subject.dropped.get(), 0);
}
