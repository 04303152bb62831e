//! [`WakeFilter`]: keeps the task of a connection from waking itself.
//!
//! Between two processes, a single caller makes 12 to 17 % more calls with the filter.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// The waker with which the task of a connection polls `h2`. It ignores wake-ups while the task is certain to poll `h2` again.
///
/// Small calls run in the task of the connection, and `h2` wakes that task for their frames. tokio treats a task that is woken while it runs
/// as yielding, and wakes another worker thread for it. That takes longer than the rest of a small call.
///
/// No wake-up is lost: `h2` and the socket change their state before they wake a task, and [`context`](Self::context) ends the pause before
/// the task reads that state. Either the wake-up is passed on, or the next poll finds the change.
#[derive(Debug)]
pub(crate) struct WakeFilter {
    shared: Arc<Shared>,
    waker: Waker,
}

#[derive(Debug, Default)]
struct Shared {
    is_paused: AtomicBool,
    task: AtomicWaker,
}

impl WakeFilter {
    pub(crate) fn new() -> Self {
        let shared = Arc::<Shared>::default();
        let waker = Arc::clone(&shared).into();
        Self { shared, waker }
    }

    /// Ends a pause, and returns a context that wakes the task of `cx`.
    pub(crate) fn context(&self, cx: &Context<'_>) -> Context<'_> {
        self.shared.task.register(cx.waker());
        self.shared.is_paused.store(false, SeqCst);
        Context::from_waker(&self.waker)
    }

    /// Ignores wake-ups from now on. The task must poll with a new [`context`](Self::context) before it waits.
    pub(crate) fn pause(&self) {
        self.shared.is_paused.store(true, SeqCst);
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_paused.load(SeqCst) {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    #[test]
    fn a_stored_waker_is_silent_only_during_a_pause() {
        let (filter, count) = (WakeFilter::new(), Arc::<Count>::default());
        let task = Arc::clone(&count).into();
        let cx = Context::from_waker(&task);
        let stored = filter.context(&cx).waker().clone();
        filter.pause();
        stored.wake_by_ref();
        assert_eq!(count.0.load(SeqCst), 0);
        for woken in 1..3 {
            filter.context(&cx);
            stored.wake_by_ref();
            assert_eq!(count.0.load(SeqCst), woken);
        }
    }
}
