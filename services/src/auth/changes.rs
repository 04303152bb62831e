//! [`Changes`]: wakes the waiting calls when the peers change. All connections share it, so a call takes no blocking lock.
//!
//! # Why no change is missed
//!
//! A call queues its waker, increments `added`, registers its task, and reads `version`. [`Changes::notify`] increments `version`, modifies
//! `added`, and wakes all wakers. If the call modifies `added` first, `notify` finds the waker in the queue, and the call is woken or reads
//! the new version. If `notify` modifies `added` first, the call reads the new version.

use std::{
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc::{self, Receiver, Sender},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;

/// Counts the changes of the peers, and lists the calls that wait for one.
pub(super) struct Changes {
    version: AtomicUsize,
    queue: Sender<Weak<AtomicWaker>>,
    /// Number of wakers that were ever added to the queue.
    added: AtomicUsize,
    listed: Mutex<Listed>,
}

/// Last version that a call has seen, and the waker of the call.
pub(super) struct Subscription {
    version: usize,
    /// `None` until the call waits.
    waker: Option<Arc<AtomicWaker>>,
}

struct Listed {
    queue: Receiver<Weak<AtomicWaker>>,
    wakers: Vec<Weak<AtomicWaker>>,
    /// Length of `wakers` after the ended calls were last removed.
    kept: usize,
}

impl Changes {
    pub(super) fn new() -> Self {
        let (sender, queue) = mpsc::channel();
        Self {
            version: AtomicUsize::new(0),
            queue: sender,
            added: AtomicUsize::new(0),
            listed: Mutex::new(Listed {
                queue,
                wakers: Vec::new(),
                kept: 0,
            }),
        }
    }

    /// Returns a subscription to all later changes.
    pub(super) fn subscribe(&self) -> Subscription {
        Subscription {
            version: self.version.load(SeqCst),
            waker: None,
        }
    }

    /// Returns `Ready` once for all changes since the last `Ready`. The next change wakes the task, also after `Ready`.
    pub(super) fn poll(&self, subscription: &mut Subscription, cx: &Context<'_>) -> Poll<()> {
        let waker = subscription.waker.get_or_insert_with(|| self.add());
        waker.register(cx.waker());
        if self.take(subscription) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Returns whether there is a change that the subscription has not seen.
    #[inline]
    pub(super) fn take(&self, subscription: &mut Subscription) -> bool {
        let version = self.version.load(SeqCst);
        std::mem::replace(&mut subscription.version, version) != version
    }

    /// Announces a change to all subscriptions.
    pub(super) fn notify(&self) {
        self.version.fetch_add(1, SeqCst);
        self.added.fetch_add(0, SeqCst);
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        listed.take_queue();
        for waker in listed.wakers.iter().filter_map(Weak::upgrade) {
            waker.wake();
        }
    }

    fn add(&self) -> Arc<AtomicWaker> {
        let waker = Arc::default();
        // Sending cannot fail, because `listed` holds the receiver.
        let _ = self.queue.send(Arc::downgrade(&waker));
        if self.added.fetch_add(1, SeqCst).is_multiple_of(QUEUE_WAKERS)
            && let Ok(mut listed) = self.listed.try_lock()
        {
            listed.take_queue();
        }
        waker
    }
}

impl Listed {
    /// Empties the queue. Removes the ended calls from the list whenever the list has doubled, which costs constant time for each call.
    fn take_queue(&mut self) {
        let waits = |waker: &Weak<AtomicWaker>| waker.strong_count() > 0;
        self.wakers.extend(self.queue.try_iter().filter(waits));
        if self.wakers.len() > 2 * self.kept {
            self.wakers.retain(waits);
            self.kept = self.wakers.len();
        }
    }
}

/// Number of wakers after which a call empties the queue.
const QUEUE_WAKERS: usize = 256;

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        sync::Barrier,
        task::{Wake, Waker},
        thread,
        time::Duration,
    };

    use tokio::{runtime::Builder, time::timeout};

    use super::*;

    fn waiting(changes: &Changes) -> Subscription {
        let mut subscription = changes.subscribe();
        let cx = &Context::from_waker(Waker::noop());
        assert!(changes.poll(&mut subscription, cx).is_pending());
        subscription
    }

    #[test]
    fn changes_since_the_subscription_are_reported_once() {
        let (changes, cx) = (Changes::new(), &Context::from_waker(Waker::noop()));
        changes.notify();
        for mut subscription in [changes.subscribe(), waiting(&changes)] {
            changes.notify();
            assert!(changes.poll(&mut subscription, cx).is_ready());
            assert!(changes.poll(&mut subscription, cx).is_pending());
        }
    }

    #[test]
    fn each_change_wakes_a_waiting_call() {
        struct Count(AtomicUsize);
        impl Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, SeqCst);
            }
        }
        let (changes, count) = (Changes::new(), Arc::new(Count(AtomicUsize::new(0))));
        let (mut subscription, waker) = (changes.subscribe(), Arc::clone(&count).into());
        for round in 0..3 {
            let polled = changes.poll(&mut subscription, &Context::from_waker(&waker));
            assert_eq!(
                (polled.is_ready(), count.0.load(SeqCst)),
                (round > 0, round)
            );
            changes.notify();
        }
    }

    #[test]
    fn a_call_does_not_wait_for_the_list() {
        let changes = Changes::new();
        let _locked = changes.listed.lock().unwrap();
        for _ in 0..2 * QUEUE_WAKERS {
            waiting(&changes);
        }
    }

    #[test]
    fn ended_calls_are_forgotten_and_waiting_calls_are_kept() {
        let changes = Changes::new();
        let long = waiting(&changes);
        let mut recent: Vec<_> = (0..10).map(|_| waiting(&changes)).collect();
        for call in 0..100 * QUEUE_WAKERS {
            recent[call % 10] = waiting(&changes);
        }
        let listed = changes.listed.lock().unwrap();
        assert!(listed.queue.try_iter().count() < QUEUE_WAKERS);
        assert!(listed.wakers.len() <= 24, "{}", listed.wakers.len());
        let long = Arc::downgrade(&long.waker.unwrap());
        assert!(listed.wakers.iter().any(|waker| waker.ptr_eq(&long)));
    }

    #[test]
    fn a_change_during_the_first_poll_is_not_missed() {
        const ROUNDS: usize = 5_000;
        const LONG: Duration = Duration::from_secs(30);
        let shared = Arc::new((Changes::new(), Barrier::new(2)));
        let notifier = Arc::clone(&shared);
        thread::spawn(move || {
            for _ in 0..ROUNDS {
                notifier.1.wait();
                notifier.0.notify();
            }
        });
        let (changes, start) = &*shared;
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        for _ in 0..ROUNDS {
            let mut subscription = changes.subscribe();
            start.wait();
            let begun = std::time::Instant::now();
            let changed = poll_fn(|cx| changes.poll(&mut subscription, cx));
            // The timer polls the future once more, so only the time shows a lost wake-up.
            let _ = runtime.block_on(async { timeout(LONG, changed).await });
            assert!(begun.elapsed() < LONG);
        }
    }
}
