//! Limit on the concurrent calls, and the queue of the calls that wait for it. It takes no lock while no call waits.
//!
//! # Why no call waits for a free place
//!
//! All counters use sequentially consistent ordering, because the argument needs one order of operations on different counters.
//!
//! - [`CallLimiter::leave`] first decrements `taken` and then reads `waiting`. [`CallLimiter::enter`] first increments `waiting` and then tries to
//!   increment `taken`. If `enter` finds no place, its attempt precedes the decrement in the common order, and so does its increment of
//!   `waiting`. `leave` then sees the waiting call and hands the place over. A call therefore finds the place itself or receives it.
//!   The same holds for [`CallLimiter::set_limit`], which changes `limit` before it reads `waiting`.
//! - A place that is handed over is counted in `taken` and represented by a permit in `granted`. The call may stop waiting at the same
//!   moment. The side that hands over adds the permit and then reads `waiting`. The call decrements `waiting` and then looks for a permit.
//!   At least one of the two sees the other's change and releases the place in `reclaim`.
//! - The semaphore itself only promises acquire and release ordering. On some processors both sides may therefore miss the permit in the
//!   second case. The place then stays reserved until the next call waits, which receives the permit immediately.

use std::{
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use tokio::sync::{Semaphore, SemaphorePermit};

/// Counts the calls in flight and makes further calls wait in first-in, first-out order.
///
/// While the limit is not reached, a call costs two atomic read-modify-write operations. New calls queue behind the calls that wait.
#[derive(Debug)]
pub(crate) struct CallLimiter {
    /// Number of calls in flight, plus the permits in `granted`.
    taken: AtomicUsize,
    limit: AtomicUsize,
    /// Number of calls that wait.
    waiting: AtomicUsize,
    /// Places that were taken on behalf of waiting calls, which receive them in order. A call that is slow to run does not delay others.
    granted: Semaphore,
}

/// Number of critical calls that a client may have in flight above the server's limit. A server accepts that many more.
pub(crate) const KEPT_PLACES: usize = 8;

/// Error of a call that waits on a connection that is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Closed;

impl CallLimiter {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            taken: AtomicUsize::new(0),
            limit: AtomicUsize::new(limit),
            waiting: AtomicUsize::new(0),
            granted: Semaphore::new(0),
        }
    }

    /// Returns whether a call is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        self.taken() > 0
    }

    /// Returns the number of calls in flight.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(SeqCst)
    }

    /// Returns the limit on concurrent calls.
    pub(crate) fn limit(&self) -> usize {
        self.limit.load(SeqCst)
    }

    /// Takes a place and waits for it if necessary. The caller must return the place with [`leave`](Self::leave).
    ///
    /// # Cancel safety
    /// Dropping the future returns a place that was already granted and loses the position in the queue.
    pub(crate) async fn enter(&self) -> Result<(), Closed> {
        if self.try_enter() {
            return Ok(());
        }
        self.wait().await
    }

    /// Takes a place if one is free and no other call waits.
    #[inline]
    pub(crate) fn try_enter(&self) -> bool {
        self.waiting.load(SeqCst) == 0 && self.take()
    }

    /// Takes a place for a critical call, which may use the [`KEPT_PLACES`] above the limit.
    ///
    /// Critical calls, such as the check whether a peer is alive, do not queue behind others.
    pub(crate) fn try_enter_first(&self) -> bool {
        self.try_enter() || {
            let limit = self.limit.load(SeqCst).saturating_add(KEPT_PLACES);
            self.take_below(limit)
        }
    }

    /// Returns a place.
    #[inline]
    pub(crate) fn leave(&self) {
        self.taken.fetch_sub(1, SeqCst);
        // A call that found no place before the decrement is already counted in `waiting`.
        if self.waiting.load(SeqCst) > 0 {
            self.hand_over();
        }
    }

    /// Changes the limit. Calls in flight above a lower limit continue.
    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.store(limit, SeqCst);
        for _ in 0..self.waiting.load(SeqCst) {
            self.hand_over();
        }
    }

    /// Fails all calls that wait, now or later, with [`Closed`].
    pub(crate) fn close(&self) {
        self.granted.close();
    }

    /// Takes a place that was handed over in excess. Calls that were woken count as waiting until they run, so that more places than
    /// they need can be handed over meanwhile.
    pub(crate) fn try_enter_spare(&self) -> bool {
        self.granted
            .try_acquire()
            .map(SemaphorePermit::forget)
            .is_ok()
    }

    /// Returns the number of places that belong to a call.
    pub(crate) fn used(&self) -> usize {
        self.taken()
            .saturating_sub(self.granted.available_permits())
    }

    #[inline]
    fn take(&self) -> bool {
        self.take_below(self.limit.load(SeqCst))
    }

    #[inline]
    fn take_below(&self, limit: usize) -> bool {
        let one_more = |taken| (taken < limit).then_some(taken + 1);
        self.taken.try_update(SeqCst, SeqCst, one_more).is_ok()
    }

    /// Takes a free place, if there is one, for the first call that waits.
    fn hand_over(&self) {
        if self.take() {
            self.granted.add_permits(1);
            self.reclaim();
        }
    }

    /// Releases granted places while no call waits for them.
    fn reclaim(&self) {
        while self.waiting.load(SeqCst) == 0 {
            let Ok(permit) = self.granted.try_acquire() else {
                return;
            };
            permit.forget();
            // The same steps as in `leave`, for a call that began to wait after the check above.
            self.taken.fetch_sub(1, SeqCst);
            if self.waiting.load(SeqCst) > 0 && self.take() {
                self.granted.add_permits(1);
            }
        }
    }

    async fn wait(&self) -> Result<(), Closed> {
        // Counts the waiting call until the guard is dropped.
        self.waiting.fetch_add(1, SeqCst);
        // Dropped after the future of `acquire`, which returns a permit that it has already received.
        let _waiting = DropGuard::new(self, |places| {
            places.waiting.fetch_sub(1, SeqCst);
            places.reclaim();
        });
        if self.take() {
            return Ok(());
        }
        self.granted.acquire().await.map_err(|_| Closed)?.forget();
        Ok(())
    }
}

/// The place of a call. Dropping it admits the next call.
pub(crate) struct LimiterPermit(Arc<CallLimiter>);

impl LimiterPermit {
    /// Owns the place that the caller has just entered.
    pub(crate) fn entered(places: &Arc<CallLimiter>) -> Self {
        Self(Arc::clone(places))
    }
}

impl Drop for LimiterPermit {
    fn drop(&mut self) {
        self.0.leave();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    #[test]
    fn calls_get_free_places_in_order() {
        let places = CallLimiter::new(1);
        let cx = &mut Context::from_waker(Waker::noop());
        assert_eq!(pin!(places.enter()).poll(cx), Poll::Ready(Ok(())));
        let (mut first, mut second) = (pin!(places.enter()), pin!(places.enter()));
        assert!(first.as_mut().poll(cx).is_pending());
        assert!(second.as_mut().poll(cx).is_pending());
        places.leave();
        assert!(second.as_mut().poll(cx).is_pending(), "the first is next");
        // A new call queues behind the others.
        assert!(pin!(places.enter()).poll(cx).is_pending());
        assert_eq!(first.as_mut().poll(cx), Poll::Ready(Ok(())));
        places.leave();
        assert_eq!(second.as_mut().poll(cx), Poll::Ready(Ok(())));
        places.leave();
        assert!(!places.is_busy());
    }

    #[test]
    fn some_places_are_kept_for_critical_calls() {
        let places = CallLimiter::new(1);
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(places.try_enter_first() && !places.try_enter());
        let mut waits = pin!(places.enter());
        assert!(waits.as_mut().poll(cx).is_pending());
        for _ in 0..KEPT_PLACES {
            assert!(places.try_enter_first());
        }
        assert!(!places.try_enter_first(), "all kept places are taken");
        for _ in 0..KEPT_PLACES {
            places.leave();
            assert!(
                waits.as_mut().poll(cx).is_pending(),
                "kept places are for critical calls"
            );
        }
        places.leave();
        assert_eq!(waits.as_mut().poll(cx), Poll::Ready(Ok(())));
        let unlimited = CallLimiter::new(usize::MAX);
        assert!(unlimited.try_enter_first());
    }

    #[test]
    fn a_call_that_stops_waiting_passes_its_place_on() {
        let places = CallLimiter::new(1);
        let cx = &mut Context::from_waker(Waker::noop());
        assert_eq!(pin!(places.enter()).poll(cx), Poll::Ready(Ok(())));
        let mut gives_up = Box::pin(places.enter());
        let mut stays = pin!(places.enter());
        assert!(gives_up.as_mut().poll(cx).is_pending());
        assert!(stays.as_mut().poll(cx).is_pending());
        places.leave();
        assert!(stays.as_mut().poll(cx).is_pending());
        drop(gives_up);
        assert_eq!(stays.as_mut().poll(cx), Poll::Ready(Ok(())));
    }

    #[test]
    fn a_call_that_does_not_run_delays_no_others() {
        let places = CallLimiter::new(2);
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(places.try_enter() && places.try_enter());
        let mut sleeps = Box::pin(places.enter());
        let mut looks = pin!(places.enter());
        assert!(sleeps.as_mut().poll(cx).is_pending());
        assert!(looks.as_mut().poll(cx).is_pending());
        places.leave();
        places.leave();
        assert_eq!(looks.as_mut().poll(cx), Poll::Ready(Ok(())));
        places.leave();
        assert!(
            !places.try_enter(),
            "the place is granted to the first call"
        );
        drop(sleeps);
        assert!(!places.is_busy(), "the granted place is released");
        assert!(places.try_enter() && places.try_enter() && !places.try_enter());
    }

    #[test]
    fn a_new_limit_and_the_end_reach_all_waiting_calls() {
        let places = CallLimiter::new(0);
        let cx = &mut Context::from_waker(Waker::noop());
        let (mut first, mut second, mut third) = (
            pin!(places.enter()),
            pin!(places.enter()),
            pin!(places.enter()),
        );
        assert!(first.as_mut().poll(cx).is_pending());
        assert!(second.as_mut().poll(cx).is_pending());
        assert!(third.as_mut().poll(cx).is_pending());
        places.set_limit(2);
        assert_eq!(first.as_mut().poll(cx), Poll::Ready(Ok(())));
        assert_eq!(second.as_mut().poll(cx), Poll::Ready(Ok(())));
        assert!(third.as_mut().poll(cx).is_pending());
        places.close();
        assert_eq!(third.as_mut().poll(cx), Poll::Ready(Err(Closed)));
    }
}
