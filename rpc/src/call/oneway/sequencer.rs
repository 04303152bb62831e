//! [`Sequencer`]: runs the one-way calls of one connection and priority in the order in which their client has sent them.
//!
//! The calls to one service form a *line*. A call takes a [`SequenceSlot`] when its head arrives, and enters the layers of the server when
//! the previous call of its line has ended. A relay and a `concurrent` method [release](SequenceSlot::release) their slots earlier.
//!
//! HTTP/2 delivers heads in order. The streams of QUIC overtake each other, so clients on iroh number their calls. A missing number leaves a
//! gap, which holds back later calls until it is filled or [given up](SequenceSlot::skip_gaps). `Queue` is the half of the client.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    hash::BuildHasher as _,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

use foldhash::quality::FixedState;

use crate::platform::{
    Handle, Instant, lock, random_u64,
    text::{LogLimiter, OneLine},
    timeout,
};

/// The one-way calls that have not ended. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Sequencer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The number after the highest one that has arrived.
    end: u64,
    /// The highest number that the server has [taken](SequenceSlot::take).
    last_taken: u64,
    /// The calls by their lines and numbers, with the wakers of those that wait.
    present: BTreeMap<(Line, u64), Option<Waker>>,
    /// The start and the end of each range of missing numbers.
    gaps: BTreeMap<u64, u64>,
    /// Random number that distinguishes this client behind a relay.
    name: Option<u64>,
}

/// The calls that wait for each other.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Line(u64);

impl Line {
    /// Returns the line of the method at `path`. A relay names its own caller in `origin`, which is otherwise zero.
    pub(crate) fn new(path: &str, origin: u64) -> Self {
        let service = path.rsplit_once('/').map_or(path, |(service, _)| service);
        Self(FixedState::default().hash_one(service) ^ origin)
    }
}

impl Sequencer {
    /// Adds a call at the end.
    pub(crate) fn join(&self, line: Line) -> SlotGuard {
        let mut state = lock(&self.0);
        state.end += 1;
        self.insert((line, state.end - 1), &mut state)
    }

    /// Adds a call with the number that its client has given it. Returns `None` if the sequence has gone on without that number.
    pub(crate) fn join_at(&self, line: Line, number: u64) -> Option<SlotGuard> {
        let (next, mut state) = (number.checked_add(1)?, lock(&self.0));
        if number >= state.end {
            let start = std::mem::replace(&mut state.end, next);
            if start < number {
                state.gaps.insert(start, number);
            }
        } else {
            let (&start, &end) = state
                .gaps
                .range(..next)
                .next_back()
                .filter(|(_, end)| number < **end)?;
            state.gaps.remove(&start);
            let rests = [(start, number), (next, end)];
            state
                .gaps
                .extend(rests.into_iter().filter(|(start, end)| start < end));
            state.wake_first_calls();
        }
        if state.gaps.len() > MAX_GAPS {
            state.gaps.pop_first();
        }
        Some(self.insert((line, number), &mut state))
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).present.is_empty()
    }

    fn insert(&self, (line, number): (Line, u64), state: &mut State) -> SlotGuard {
        state.present.insert((line, number), None);
        SlotGuard(Arc::new(SequenceSlot {
            sequence: self.clone(),
            line,
            number,
        }))
    }
}

impl State {
    /// Returns the number and the waker of the first call of a line.
    fn first_in(&mut self, line: Line) -> Option<(u64, &mut Option<Waker>)> {
        let (&(of, number), waker) = self.present.range_mut((line, 0)..).next()?;
        (of == line).then_some((number, waker))
    }

    fn gap_before(&self, number: u64) -> Option<u64> {
        self.gaps.keys().next().copied().filter(|gap| *gap < number)
    }

    /// Wakes the first call of each line, because a gap has changed.
    fn wake_first_calls(&mut self) {
        let mut previous = None;
        for ((line, _), waker) in &mut self.present {
            if previous.replace(*line) != Some(*line) {
                waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }
}

/// The transport's handle of a slot. Dropping it ends the turn, also if a handler keeps the extensions of its request.
pub(crate) struct SlotGuard(pub(crate) Arc<SequenceSlot>);

impl SlotGuard {
    /// Waits for the turn of the call to `path`, and then runs it. `bundled` further calls wait in the same slot.
    pub(crate) async fn run<F: Future>(
        &self,
        path: &str,
        bundled: usize,
        mut call: Pin<&mut F>,
    ) -> F::Output {
        self.0
            .until(|state| state.gap_before(self.0.number).is_none())
            .await;
        let began = Instant::now();
        let output = match poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await {
            Poll::Ready(output) => output,
            // Without a runtime there is no timer.
            Poll::Pending if Handle::try_current().is_err() => call.await,
            Poll::Pending => return Box::pin(self.run_watched(path, bundled, call)).await,
        };
        // The handler may have computed for long.
        if began.elapsed() >= SLOW_HANDLER {
            self.warn_if_awaited(path, bundled);
        }
        output
    }

    async fn run_watched<F: Future>(
        &self,
        path: &str,
        bundled: usize,
        mut call: Pin<&mut F>,
    ) -> F::Output {
        loop {
            match timeout(SLOW_HANDLER, call.as_mut()).await {
                Ok(output) => return output,
                Err(_) if self.warn_if_awaited(path, bundled) => return call.await,
                Err(_) => {}
            }
        }
    }

    /// Logs that later calls wait for this one, if they do. Returns whether there is no more need to check.
    #[cold]
    fn warn_if_awaited(&self, path: &str, bundled: usize) -> bool {
        static LOG: LogLimiter = LogLimiter::new();
        let SequenceSlot {
            sequence,
            line,
            number,
        } = &*self.0;
        let state = lock(&sequence.0);
        if !state.present.contains_key(&(*line, *number)) {
            return true;
        }
        let waiting = state
            .present
            .range((*line, *number)..=(*line, u64::MAX))
            .count()
            - 1
            + bundled;
        drop(state);
        if waiting > 0
            && let Some(left_out) = LOG.permit()
        {
            tracing::warn!(
                path = %OneLine(path),
                waiting,
                left_out,
                "a one-way handler has run for {SLOW_HANDLER:?}, and later calls of its client wait for its end: if they may \
                 overlap, declare the method with `#[rpc(oneway, concurrent)]`"
            );
        }
        waiting > 0
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// The place of a call in its line. It reaches the handler in the state of the request.
pub(crate) struct SequenceSlot {
    sequence: Sequencer,
    line: Line,
    number: u64,
}

impl SequenceSlot {
    /// Lets the next call of the line begin.
    pub(crate) fn release(&self) {
        let mut state = lock(&self.sequence.0);
        if state.present.remove(&(self.line, self.number)).is_none() {
            return;
        }
        let next = state
            .first_in(self.line)
            .and_then(|(_, waker)| waker.take());
        drop(state);
        next.into_iter().for_each(Waker::wake);
    }

    /// Returns the `origin` with which a relay forwards the call.
    pub(crate) fn origin(&self) -> u64 {
        *lock(&self.sequence.0).name.get_or_insert_with(random_u64) ^ self.line.0
    }

    /// Returns whether an earlier call of the line has not ended.
    #[cfg(feature = "grpc")]
    pub(crate) fn must_wait(&self) -> bool {
        let mut state = lock(&self.sequence.0);
        state
            .first_in(self.line)
            .is_some_and(|(first, _)| first < self.number)
    }

    /// Decides whether the server takes this call. A draining server does so only if it has taken a later call, which waits
    /// for this one. If this one alone went to the next server, the two would swap.
    pub(crate) fn take(&self, is_draining: impl FnOnce() -> bool) -> bool {
        // Under the lock, no other thread takes a later call after this one was refused.
        let mut state = lock(&self.sequence.0);
        let is_taken = !is_draining() || state.last_taken > self.number;
        if is_taken {
            state.last_taken = state.last_taken.max(self.number);
        }
        is_taken
    }

    /// Returns the first number before this call that is missing.
    pub(crate) fn first_gap(&self) -> Option<u64> {
        lock(&self.sequence.0).gap_before(self.number)
    }

    /// Waits until this call is the first of its line, and `gap` is no longer the first number that is missing before it.
    pub(crate) async fn gap_other_than(&self, gap: Option<u64>) {
        self.until(|state| gap.is_none() || state.gap_before(self.number) != gap)
            .await;
    }

    /// Gives up the earlier calls that are missing. They are refused if they still arrive.
    pub(crate) fn skip_gaps(&self) {
        let mut state = lock(&self.sequence.0);
        state.gaps.retain(|start, _| *start > self.number);
        state.wake_first_calls();
    }

    /// Waits until this call is the first of its line, and `is_met` holds. A call that was released never waits.
    fn until(&self, is_met: impl Fn(&State) -> bool) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let mut state = lock(&self.sequence.0);
            let is_first = state
                .first_in(self.line)
                .is_some_and(|(first, _)| first == self.number);
            if is_first && is_met(&state) {
                return Poll::Ready(());
            }
            match state.present.get_mut(&(self.line, self.number)) {
                Some(waker) => *waker = Some(cx.waker().clone()),
                None => return Poll::Ready(()),
            }
            Poll::Pending
        })
    }
}

/// Number of gaps above which a sequence gives up its oldest one. Each gap of an honest client is a call in flight.
const MAX_GAPS: usize = 4096;

/// Time after which a handler that holds up its line is logged.
const SLOW_HANDLER: Duration = Duration::from_secs(3);

/// Time without progress after which a one-way call stops waiting for a peer, or for an earlier call on another connection.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::{future::ready, pin::pin};

    use futures_util::FutureExt as _;

    use super::*;

    fn has_turn(guard: &SlotGuard) -> bool {
        guard.run("", 0, pin!(ready(()))).now_or_never().is_some()
    }

    #[test]
    fn calls_wait_only_for_their_own_service_and_origin() {
        let sequencer = Sequencer::default();
        let [first, second, others @ ..] = [
            ("/a.A/One", 0),
            ("/a.A/Two", 0),
            ("/a.B/One", 0),
            ("/a.A/One", 7),
        ]
        .map(|(path, origin)| sequencer.join(Line::new(path, origin)));
        assert!(has_turn(&first) && !has_turn(&second) && others.iter().all(has_turn));
        first.0.release();
        assert!(has_turn(&second));
    }

    #[test]
    fn calls_run_in_the_order_of_their_numbers_however_they_arrive() {
        for seed in 0..100 {
            let mut numbers = Vec::from_iter(0..20);
            fastrand::Rng::with_seed(seed).shuffle(&mut numbers);
            let (sequencer, mut waiting, mut ran) = (Sequencer::default(), Vec::new(), Vec::new());
            for number in numbers {
                waiting.push(sequencer.join_at(Line::default(), number).unwrap());
                assert!(sequencer.join_at(Line::default(), number).is_none());
                while let Some(at) = waiting.iter().position(has_turn) {
                    ran.push(waiting.remove(at).0.number);
                }
            }
            assert_eq!(ran, Vec::from_iter(0..20), "seed {seed}");
        }
    }

    #[test]
    fn a_call_that_was_given_up_is_refused() {
        let sequencer = Sequencer::default();
        let late = sequencer.join_at(Line::default(), 3).unwrap();
        assert_eq!(late.0.first_gap(), Some(0));
        late.0.skip_gaps();
        assert!(has_turn(&late) && sequencer.join_at(Line::default(), 1).is_none());
    }

    #[test]
    fn gaps_are_limited() {
        let sequencer = Sequencer::default();
        for number in 0..2 * MAX_GAPS as u64 {
            drop(sequencer.join_at(Line::default(), 2 * number + 1));
        }
        assert_eq!(lock(&sequencer.0).gaps.len(), MAX_GAPS);
        assert!(sequencer.join_at(Line::default(), u64::MAX).is_none());
    }

    #[test]
    fn a_draining_server_takes_only_calls_for_which_a_later_one_waits() {
        let sequencer = Sequencer::default();
        let [second, first, third] =
            [1, 0, 2].map(|it| sequencer.join_at(Line::default(), it).unwrap());
        assert!(second.0.take(|| false) && first.0.take(|| true) && !third.0.take(|| true));
    }
}
