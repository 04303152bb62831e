//! [`Sequencer`]: lets the one-way calls of one connection and priority begin in the order in which their client has sent them.
//!
//! A call takes a [`SequenceSlot`] when its head arrives, and [waits for its turn](SequenceSlot::due) directly before its handler. The calls thus pass the
//! layers together, and a slow layer does not limit their rate. The turn ends when the handler first waits, or when the call ends.
//!
//! A call that waits for its turn could hold a place that an earlier call needs. Calls therefore enter the layers, and the queue of a `Limit`,
//! [in order](SequenceSlot::in_order). That leaves a semaphore of the user behind another layer that waits. If an earlier call is stuck there, later
//! calls overtake it after five seconds, its caller learns that, and from then on the calls of that sequence pass the layers one by one.
//!
//! HTTP/2 delivers heads in order. The streams of QUIC overtake each other, so clients on iroh number their calls. A missing number leaves a
//! gap, which holds back later calls until it is filled or [given up](SequenceSlot::skip_gaps). `Queue` is the half of the client.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

use crate::{
    message::{Result, Status},
    platform::{Handle, lock, timeout},
};

/// The one-way calls whose handlers have not begun. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Sequencer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The number after the highest one that has arrived.
    end: u64,
    /// The highest number that the server has [taken](SequenceSlot::take).
    last_taken: u64,
    /// The highest number of a call that has [begun](SequenceSlot::begin).
    last_begun: u64,
    present: BTreeMap<u64, Call>,
    overtaken: BTreeSet<u64>,
    is_one_by_one: bool,
    /// The start and the end of each range of missing numbers.
    gaps: BTreeMap<u64, u64>,
}

#[derive(Default)]
struct Call {
    /// The number of points with an order that the call has reached, and the number that it has left behind.
    reached: u32,
    left: u32,
    waker: Option<Waker>,
}

/// The value of `left` for a call that has passed all layers.
const AT_HANDLER: u32 = u32::MAX;

impl Sequencer {
    /// Adds a call at the end.
    pub(crate) fn join(&self) -> SlotGuard {
        let mut state = lock(&self.0);
        state.end += 1;
        self.insert(state.end - 1, &mut state)
    }

    /// Adds a call with the number that its client has given it. Returns `None` if the sequence has gone on without that number.
    pub(crate) fn join_at(&self, number: u64) -> Option<SlotGuard> {
        let (next, mut state) = (number.checked_add(1)?, lock(&self.0));
        let (start, end) = if number >= state.end {
            (std::mem::replace(&mut state.end, next), next)
        } else {
            let (&start, _) = state
                .gaps
                .range(..next)
                .next_back()
                .filter(|(_, end)| number < **end)?;
            state.gaps.remove_entry(&start)?
        };
        state.gaps.extend(
            [(start, number), (next, end)]
                .into_iter()
                .filter(|(start, end)| start < end),
        );
        if state.gaps.len() > MAX_GAPS {
            state.gaps.pop_first();
        }
        Some(self.insert(number, &mut state))
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).present.is_empty()
    }

    fn insert(&self, number: u64, state: &mut State) -> SlotGuard {
        state.present.insert(number, Call::default());
        SlotGuard(Arc::new(SequenceSlot {
            sequence: self.clone(),
            number,
        }))
    }
}

/// The transport's handle of a slot. Dropping it ends the turn, also if a handler keeps the extensions of its request.
pub(crate) struct SlotGuard(pub(crate) Arc<SequenceSlot>);

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.present.remove(&self.0.number);
            state.overtaken.remove(&self.0.number);
        });
    }
}

/// The place of a call in its sequence. It reaches the handler in the state of the request.
pub(crate) struct SequenceSlot {
    sequence: Sequencer,
    number: u64,
}

impl SequenceSlot {
    /// Records that the handler of the call begins, or that a relay has queued the call.
    ///
    /// # Errors
    /// Returns `ABORTED` if a later call has begun. That needs a layer that waits within a dispatch that the router takes for a handler.
    pub(crate) fn begin(&self) -> Result<()> {
        let mut state = lock(&self.sequence.0);
        if state.last_begun > self.number {
            return Err(Status::aborted(
                "the call was handled out of order, because a layer of the server had held it back; add that layer with `Router::layer`, or implement `inner_dispatch`",
            ));
        }
        state.last_begun = self.number;
        Ok(())
    }

    /// Returns the first number before this call that is missing.
    pub(crate) fn first_gap(&self) -> Option<u64> {
        lock(&self.sequence.0)
            .gaps
            .range(..self.number)
            .next()
            .map(|(number, _)| *number)
    }

    /// Decides whether the server takes this call. A draining server does so only if it has taken a later call that waits
    /// for this one. If this one alone went to the next server, the two would swap.
    pub(crate) fn take(&self, is_draining: impl FnOnce() -> bool) -> bool {
        // Under the lock, no other thread takes a later call after this one was refused.
        let mut state = lock(&self.sequence.0);
        let is_taken = !is_draining() || {
            let next = state.present.range(self.number + 1..).next();
            next.is_some_and(|(number, _)| *number <= state.last_taken)
        };
        if is_taken {
            state.last_taken = state.last_taken.max(self.number);
        }
        is_taken
    }

    /// Waits until all earlier calls have arrived.
    pub(crate) async fn no_gaps(&self) {
        self.until(|state, _| state.gaps.range(..self.number).next().is_none())
            .await;
    }

    /// Waits until the previous call has polled its future at the same point of its way, and then runs `future`.
    pub(crate) async fn in_order<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        let mut point = 0;
        self.change(|call| {
            call.reached += 1;
            point = call.reached;
        });
        let has_turn = |state: &State, previous: Option<&Call>| {
            previous.is_none_or(|call| call.left >= point && !state.is_one_by_one)
        };
        // Behind the first point, this call may hold a place for which the previous one waits.
        if point > 1 {
            Box::pin(self.wait_or_overtake(has_turn)).await;
        } else {
            self.until(has_turn).await;
        }
        let first = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
        self.change(|call| call.left = call.left.max(point));
        match first {
            Poll::Ready(output) => output,
            Poll::Pending => future.await,
        }
    }

    /// Waits until all earlier calls have begun or ended.
    ///
    /// # Errors
    /// Returns `ABORTED` if later calls have overtaken this one. Its handler still runs, and the error becomes its answer.
    pub(crate) async fn due(&self) -> Result<()> {
        self.change(|call| call.left = AT_HANDLER);
        let is_in_layers = |call: &Call| call.left < AT_HANDLER;
        while self
            .until(|_, previous| previous.is_none_or(is_in_layers))
            .await
        {
            self.wait_or_overtake(|_, previous| !previous.is_some_and(is_in_layers))
                .await;
        }
        if lock(&self.sequence.0).overtaken.contains(&self.number) {
            return Err(Status::aborted(
                "the call was handled out of order, because a layer of the server had held it back for five seconds",
            ));
        }
        Ok(())
    }

    /// Waits like [`until`](Self::until), but overtakes the calls that stall. Without a runtime there is no timer.
    async fn wait_or_overtake(&self, is_met: impl Fn(&State, Option<&Call>) -> bool + Copy) {
        if Handle::try_current().is_err() {
            self.until(is_met).await;
            return;
        }
        while timeout(STALLED_AFTER, self.until(is_met)).await.is_err() {
            self.overtake();
        }
    }

    /// Gives up the order of the other calls that are in the layers.
    fn overtake(&self) {
        let state = &mut *lock(&self.sequence.0);
        state.is_one_by_one = true;
        state.present.retain(|number, call| {
            call.waker.take().into_iter().for_each(Waker::wake);
            // Later calls that are in the layers already could block each other in the same way.
            let is_in_layers = call.left < AT_HANDLER
                && (*number < self.number || *number > self.number && call.left > 0);
            !is_in_layers || !state.overtaken.insert(*number)
        });
    }

    /// Gives up the earlier calls that are missing. They are refused if they still arrive.
    pub(crate) fn skip_gaps(&self) {
        lock(&self.sequence.0)
            .gaps
            .retain(|start, _| *start > self.number);
    }

    /// Runs a handler, and lets the next call begin after its first poll.
    pub(crate) fn pass_after_start<F: Future>(
        mut this: Option<Arc<Self>>,
        mut handler: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let _turn = this.take().map(SlotGuard);
            handler.as_mut().poll(cx)
        })
    }

    /// Waits for a condition on the previous call in the sequence, and returns whether there is one. A call outside of the sequence never waits.
    fn until(&self, is_met: impl Fn(&State, Option<&Call>) -> bool) -> impl Future<Output = bool> {
        poll_fn(move |cx| {
            let mut state = lock(&self.sequence.0);
            let previous = state
                .present
                .range(..self.number)
                .next_back()
                .map(|(_, call)| call);
            let (is_met, has_previous) = (is_met(&state, previous), previous.is_some());
            match state.present.get_mut(&self.number) {
                None => Poll::Ready(false),
                Some(_) if is_met => Poll::Ready(has_previous),
                Some(call) => {
                    call.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
    }

    fn change(&self, change: impl FnOnce(&mut Call)) {
        self.update(|state| _ = state.present.get_mut(&self.number).map(change));
    }

    /// Changes the state, and wakes the next call. Each call waits only for the previous one, and wakes its own successor when it moves.
    fn update(&self, update: impl FnOnce(&mut State)) {
        let mut state = lock(&self.sequence.0);
        update(&mut state);
        let next = state
            .present
            .range_mut(self.number + 1..)
            .next()
            .and_then(|(_, call)| call.waker.take());
        drop(state);
        next.into_iter().for_each(Waker::wake);
    }
}

/// Number of gaps above which a sequence gives up its oldest one. Each gap of an honest client is a call in flight.
const MAX_GAPS: usize = 4096;

/// Time without progress after which a one-way call stops waiting for a peer, or for an earlier call on another connection.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn calls_are_due_in_order_however_they_arrive() {
        for numbers in [[0, 1, 2, 3], [3, 2, 1, 0], [3, 1, 0, 2], [1, 3, 2, 0]] {
            let (sequence, mut waiting, mut begun) = (Sequencer::default(), Vec::new(), Vec::new());
            for number in numbers {
                waiting.push(sequence.join_at(number).unwrap());
                while let Some(at) = waiting.iter().position(|it| {
                    it.0.first_gap().is_none() && it.0.due().now_or_never().is_some()
                }) {
                    begun.push(waiting.remove(at).0.number);
                }
            }
            assert_eq!(begun, [0, 1, 2, 3]);
        }
    }

    #[test]
    fn a_draining_server_takes_only_the_calls_before_one_that_it_has_taken() {
        let sequence = Sequencer::default();
        let [first, second, third, fourth] = [0, 1, 2, 3].map(|it| sequence.join_at(it).unwrap());
        assert!(second.0.take(|| false));
        // The fourth call is in the sequence while another thread refuses it.
        assert!(!third.0.take(|| true) && !fourth.0.take(|| true));
        assert!(first.0.take(|| true));
    }

    #[test]
    fn late_and_repeated_numbers_are_refused_and_gaps_are_limited() {
        let sequence = Sequencer::default();
        let turn = sequence.join_at(5).unwrap();
        turn.0.skip_gaps();
        assert!(turn.0.no_gaps().now_or_never().is_some());
        assert!(
            [4, 5, u64::MAX]
                .iter()
                .all(|it| sequence.join_at(*it).is_none())
        );
        (0..10_000).for_each(|it| drop(sequence.join_at(it * 2)));
        assert_eq!(lock(&sequence.0).gaps.len(), MAX_GAPS);
    }
}
