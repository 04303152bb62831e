//! What the checked sources import, reduced to the behaviour that their wake-ups depend on.

use std::{
    future::poll_fn,
    task::{Context, Poll, Waker},
};

use shuttle::sync::Mutex;

/// Counts what has arrived. Like a socket, it remembers only the last waker.
#[derive(Default)]
pub(crate) struct Inbox(Mutex<(usize, Option<Waker>)>);

impl Inbox {
    pub(crate) fn add(&self, count: usize) {
        let mut state = self.0.lock().unwrap();
        state.0 += count;
        let waker = state.1.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Takes what has arrived, and registers `cx` for more.
    pub(crate) fn take(&self, cx: &Context<'_>) -> usize {
        std::mem::replace(&mut *self.0.lock().unwrap(), (0, Some(cx.waker().clone()))).0
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<usize> {
        match self.take(cx) {
            0 => Poll::Pending,
            count => Poll::Ready(count),
        }
    }

    pub(crate) async fn next(&self) -> usize {
        poll_fn(|cx| self.poll(cx)).await
    }
}

pub(crate) mod message {
    pub(crate) type Result<T> = std::result::Result<T, Status>;

    #[derive(Debug)]
    pub(crate) struct Status(&'static str);

    impl Status {
        pub(crate) fn unavailable(message: &'static str) -> Self {
            Self(message)
        }

        pub(crate) fn internal(message: &'static str) -> Self {
            Self(message)
        }

        pub(crate) fn message(&self) -> &str {
            self.0
        }

        pub(crate) fn was_accepted(&self) -> bool {
            false
        }

        pub(crate) fn with_not_accepted(self) -> Self {
            self
        }
    }
}

pub(crate) mod link {
    pub(crate) mod limits {
        /// One frame fills the queue.
        pub(crate) const MAX_LANE_QUEUE_BYTES: usize = 1;
    }

    pub(crate) mod io {
        pub(crate) trait SendHalf {}
        pub(crate) trait RecvHalf {}

        impl SendHalf for () {}
        impl RecvHalf for () {}
    }

    pub(crate) mod budget {
        pub(crate) struct Budget;
        pub(crate) struct BlockedLane;

        impl Budget {
            pub(crate) fn add(&self, _: usize) {}
            pub(crate) fn sub(&self, _: usize) {}
            pub(crate) fn on_lane_frame(&self) {}
            pub(crate) fn lane_is_blocked(&self) -> BlockedLane {
                BlockedLane
            }
        }
    }
}
