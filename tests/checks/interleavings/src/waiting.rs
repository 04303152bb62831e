//! CallLimiter, reroutes, unsent responses, changes of the peers, and the log limiter.

use std::{future::poll_fn, sync::Arc, task::Poll};

use futures_util::FutureExt as _;
use shuttle::{
    future::block_on,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
};

use self::{
    call_limiter::CallLimiter, changes::Changes, log_limiter::LogLimiter, reroute::RerouteSignal,
};
use crate::check;

checked!(changes);
checked!(log_limiter);
checked!(call_limiter);
checked!(reroute);
checked!(reserve);
checked!(unsent);

#[test]
fn every_call_gets_a_place_within_the_limit_although_others_give_up() {
    check(|| {
        let (places, inside) = (CallLimiter::new(1), AtomicUsize::new(0));
        let call = || {
            assert_eq!(inside.fetch_add(1, SeqCst), 0);
            inside.fetch_sub(1, SeqCst);
            places.leave();
        };
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    block_on(places.enter()).unwrap();
                    call();
                });
            }
            scope.spawn(|| {
                if places.enter().now_or_never().is_some() {
                    call();
                }
            });
        });
        assert_eq!(places.taken(), 0);
    });
}

#[test]
fn a_higher_limit_admits_the_waiting_calls() {
    check(|| {
        let places = CallLimiter::new(0);
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| block_on(places.enter()).unwrap());
            }
            places.set_limit(2);
        });
        assert_eq!(places.used(), 2);
    });
}

#[test]
fn a_signal_reaches_a_call_that_begins_to_wait() {
    check(|| {
        let signal = Arc::new(RerouteSignal::default());
        thread::scope(|scope| {
            scope.spawn(|| signal.set(true));
            let call = signal.calls().wait::<()>(std::future::pending());
            assert!(block_on(call).is_err());
        });
    });
}

#[test]
fn no_call_misses_a_change_of_the_peers() {
    check(|| {
        let changes = Changes::new();
        thread::scope(|scope| {
            for _ in 0..2 {
                let (changes, mut subscription) = (&changes, changes.subscribe());
                scope.spawn(move || {
                    block_on(poll_fn(|cx| -> Poll<()> {
                        changes.poll(&mut subscription, cx)
                    }))
                });
            }
            changes.notify();
        });
    });
}

#[test]
fn concurrent_log_lines_share_their_limit() {
    check(|| {
        let (limiter, permitted) = (LogLimiter::<3600, 2>::new(), AtomicUsize::new(0));
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| limiter.permit().map(|_| permitted.fetch_add(1, SeqCst)));
            }
        });
        assert_eq!(permitted.load(SeqCst), 2);
    });
}

#[test]
fn one_call_gets_the_last_place_of_the_reserve() {
    check(|| {
        let (reserve, entered) = (reserve::Reserve::default(), AtomicUsize::new(0));
        (0..8).for_each(|_| reserve.stream_begins());
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| entered.fetch_add(reserve.try_enter(16).into(), SeqCst));
            }
        });
        assert_eq!(entered.load(SeqCst), 1);
    });
}

#[test]
fn a_call_learns_that_its_response_was_sent_or_discarded() {
    check(|| {
        let unsent = unsent::Unsent::default();
        unsent.pass(30);
        thread::scope(|scope| {
            scope.spawn(|| {
                unsent.advance(10);
                unsent.end_chunk(0);
                unsent.end_chunk(20);
            });
            scope.spawn(|| {
                block_on(poll_fn(|cx| unsent.poll_sent(cx, 0)));
                assert_eq!(unsent.sent_bytes(), 30);
            });
        });
    });
}
