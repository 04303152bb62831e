//! [`RerouteSignal`]: takes back calls that a transport has accepted but not sent yet. Calls that were sent are not affected.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use tokio::sync::Notify;

use crate::message::{Result, Status};

/// Flag that tells a transport to give back the calls that it has not sent yet. All calls that take the same route share one flag.
///
/// A transport that supports this checks the flag wherever a call waits before any of it is sent. A transport that does not support it
/// ignores the flag, and its calls end as usual.
#[derive(Debug, Default)]
pub(crate) struct RerouteSignal {
    wanted: AtomicBool,
    changed: Notify,
}

impl RerouteSignal {
    /// Sets whether unsent calls are to be given back from now on.
    pub(crate) fn set(&self, wanted: bool) {
        let was_wanted = self.wanted.swap(wanted, Ordering::SeqCst);
        if wanted && !was_wanted {
            self.changed.notify_waiters();
        }
    }

    /// Returns whether unsent calls are to be given back now.
    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::SeqCst)
    }

    /// Returns the value for the calls that this flag takes back.
    pub(crate) fn calls(self: &Arc<Self>) -> Reroute {
        Reroute(Some(Arc::clone(self)))
    }

    async fn wanted(&self) {
        loop {
            let mut changed = pin!(self.changed.notified());
            // The future is registered before the flag is read, so that a change between the two is not missed.
            changed.as_mut().enable();
            if self.is_wanted() {
                return;
            }
            changed.await;
        }
    }
}

/// The part of a request by which it waits for a connection, a place or a retry.
#[derive(Clone, Debug)]
pub(crate) struct Reroute(Option<Arc<RerouteSignal>>);

impl Reroute {
    /// A call that has no other route.
    pub(crate) const KEPT: Self = Self(None);

    /// Waits for `needed`, which a call needs before any of it is sent, unless the call is taken back first.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE`, marked as not accepted, if the call is taken back, and otherwise the errors of `needed`.
    pub(crate) async fn wait<T>(self, needed: impl Future<Output = Result<T>>) -> Result<T> {
        let mut needed = pin!(needed);
        let Some(signal) = &self.0 else {
            return needed.await;
        };
        // Boxed, so that calls without a flag do not pay for the size of this future.
        let mut wanted = Box::pin(signal.wanted());
        poll_fn(|cx| {
            // Checked first: `needed` may have become ready just because other calls were taken back.
            if wanted.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(Status::unavailable(TAKEN_BACK).with_not_accepted()));
            }
            needed.as_mut().poll(cx)
        })
        .await
    }
}

const TAKEN_BACK: &str = "the call was not sent, because another transport is available";

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        task::{Context, Waker},
    };

    use super::*;

    #[test]
    fn waiting_calls_are_taken_back_even_if_they_become_ready_at_the_same_time() {
        let signal = Arc::new(RerouteSignal::default());
        let cx = &mut Context::from_waker(Waker::noop());
        let mut waits = pin!(signal.calls().wait(pending::<Result<()>>()));
        assert!(waits.as_mut().poll(cx).is_pending());
        assert!(pin!(signal.calls().wait(ready(Ok(())))).poll(cx).is_ready());
        signal.set(true);
        for polled in [
            waits.as_mut().poll(cx),
            pin!(signal.calls().wait(ready(Ok(())))).poll(cx),
        ] {
            let Poll::Ready(Err(status)) = polled else {
                panic!("it was not called back: {polled:?}");
            };
            assert!(!status.was_accepted());
        }
        signal.set(false);
        let mut waits = pin!(signal.calls().wait(pending::<Result<()>>()));
        assert!(waits.as_mut().poll(cx).is_pending());
    }

    #[test]
    fn a_signal_that_ended_before_the_next_poll_has_no_effect() {
        let signal = Arc::new(RerouteSignal::default());
        let cx = &mut Context::from_waker(Waker::noop());
        let mut waits = pin!(signal.calls().wait(pending::<Result<()>>()));
        assert!(waits.as_mut().poll(cx).is_pending());
        signal.set(true);
        signal.set(false);
        assert!(waits.as_mut().poll(cx).is_pending());
        signal.set(true);
        assert!(waits.as_mut().poll(cx).is_ready());
    }
}
