//! The send queue of a lane, and the pump that its task shares with callers.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use shuttle::{future::block_on, thread};

use self::{
    outbox::{CloseOnDrop, NotQueued, Outbox, Wake},
    pump::{LaneEnd, Pump},
    shared_pump::SharedPump,
};
use crate::{check, stand_ins::Inbox, transport::link::budget::Budget};

checked!(outbox);
checked!(shared_pump);

/// A pump whose peer answers each written byte with one byte.
mod pump {
    use std::marker::PhantomData;

    use super::*;

    pub(crate) trait Frames {}

    /// The number of answers that were read.
    impl Frames for usize {}

    #[derive(Debug, PartialEq)]
    pub(crate) enum LaneEnd {
        Finished,
        Failed(()),
    }

    pub(crate) enum Read {
        Waiting,
        Ended,
    }

    pub(crate) struct Pump<S, R, F> {
        pub(crate) outbox: Arc<Outbox>,
        pub(crate) frames: F,
        pub(crate) written: Arc<Inbox>,
        pub(crate) answers: Arc<Inbox>,
        pub(crate) expected: usize,
        pub(crate) halves: PhantomData<(S, R)>,
    }

    impl<S, R, F> Pump<S, R, F> {
        pub(crate) fn poll_read(&mut self, cx: &Context<'_>) -> Result<Read, ()> {
            self.expected -= self.answers.take(cx);
            Ok(if self.expected == 0 {
                Read::Ended
            } else {
                Read::Waiting
            })
        }

        pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<LaneEnd> {
            if matches!(self.poll_read(cx), Ok(Read::Ended)) {
                return Poll::Ready(LaneEnd::Finished);
            }
            while let Some(frames) = self.outbox.take(cx) {
                self.written.add(frames.len());
            }
            Poll::Pending
        }
    }
}

/// Queues one byte, and waits for room if necessary.
async fn put(outbox: &Outbox) -> Result<(), NotQueued> {
    loop {
        let result = outbox.try_put(|bytes, ()| {
            bytes.extend_from_slice(&[0]);
            Ok((Wake::Now, ()))
        });
        match result {
            Err(NotQueued::Full) => outbox.room().await,
            result => return result,
        }
    }
}

#[test]
fn the_pump_takes_every_frame_of_a_full_queue() {
    check(|| {
        let outbox = Outbox::new(Budget, ());
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| block_on(put(&outbox)).unwrap());
            }
            let mut taken = 0;
            while taken < 3 {
                taken += block_on(poll_fn(|cx| {
                    outbox.take(cx).map_or(Poll::Pending, Poll::Ready)
                }))
                .len();
            }
            assert_eq!((taken, outbox.queued_bytes()), (3, 0));
        });
    });
}

#[test]
fn the_end_of_a_lane_frees_the_callers_that_wait_for_room() {
    check(|| {
        let outbox = Outbox::new(Budget, ());
        block_on(put(&outbox)).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| drop(CloseOnDrop(Arc::clone(&outbox))));
            assert_eq!(block_on(put(&outbox)), Err(NotQueued::Closed));
        });
    });
}

/// The first caller follows the rules at the top of `shared_pump.rs`, and is then dropped.
#[test]
fn the_task_reads_again_after_a_caller_has_listened() {
    check(|| {
        let (outbox, shared) = (Outbox::new(Budget, ()), SharedPump::<(), (), usize>::new());
        let (written, answers) = (Arc::<Inbox>::default(), Arc::<Inbox>::default());
        let pump = Pump {
            outbox: Arc::clone(&outbox),
            frames: 0,
            written: Arc::clone(&written),
            answers: Arc::clone(&answers),
            expected: 2,
            halves: std::marker::PhantomData,
        };
        let queue = |wake| outbox.put(wake, |bytes| bytes.extend_from_slice(&[0]));
        thread::scope(|scope| {
            scope.spawn(|| {
                queue(Wake::Never);
                let Some(mut pump) = shared.try_take() else {
                    return outbox.wake();
                };
                pump.poll();
                pump.listen(&mut Context::from_waker(std::task::Waker::noop()));
                drop(pump);
                if let Some(pump) = shared.try_take() {
                    pump.wake_task();
                }
            });
            scope.spawn(|| queue(Wake::Now));
            scope.spawn(|| {
                let mut answered = 0;
                while answered < 2 {
                    let calls = block_on(written.next());
                    answers.add(calls);
                    answered += calls;
                }
            });
            assert_eq!(block_on(shared.run(pump)).0, LaneEnd::Finished);
        });
    });
}
