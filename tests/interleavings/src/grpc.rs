//! The task of a gRPC connection: its filter of wake-ups, and the calls that it runs for callers.

use std::{future::poll_fn, sync::Arc, task::Poll};

use shuttle::{future::block_on, thread};

use self::{
    handover::{Handover, Runner},
    streams::Streams,
    wake_filter::WakeFilter,
};
use crate::{
    call::{Request, Response},
    check,
    stand_ins::{Inbox, streams},
};

checked!(handover, use crate::stand_ins::streams::http;);
checked!(wake_filter);

#[test]
fn a_wake_up_during_a_pause_is_found_by_the_next_poll() {
    check(|| {
        let (socket, wakes) = (Inbox::default(), WakeFilter::new());
        thread::scope(|scope| {
            scope.spawn(|| (0..2).for_each(|_| socket.add(1)));
            let mut read = 0;
            block_on(poll_fn(|cx| {
                while let frames @ 1.. = socket.take(&wakes.context(cx)) {
                    read += frames;
                    wakes.pause();
                }
                if read == 2 {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            }));
        });
    });
}

/// The task ends after it has started `calls` of the two calls.
fn hand_over(calls: usize) {
    let (handover, streams) = (Arc::<Handover>::default(), Streams::default());
    let mut runner = Runner::new(streams.clone(), &handover);
    thread::scope(|scope| {
        for id in 0..2 {
            let (handover, streams) = (&handover, &streams);
            scope.spawn(move || {
                let response = block_on(handover.call(Request::new(id), streams));
                assert_eq!(response.unwrap(), Response(id));
            });
        }
        scope.spawn(|| streams.answer_all());
        let wakes = WakeFilter::new();
        block_on(poll_fn(|cx| {
            loop {
                runner.begin_turn();
                while runner.step(&wakes) {}
                if streams.started_by_task() >= calls {
                    return Poll::Ready(());
                }
                if runner.poll_more(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        }));
        drop(runner);
    });
}

#[test]
fn each_caller_gets_its_response_whenever_the_task_ends() {
    check(|| hand_over(0));
    check(|| hand_over(1));
    check(|| hand_over(2));
}
