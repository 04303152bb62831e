//! [`Calls`]: the calls that wait for their responses on one lane, indexed by request id.
//!
//! The table is a part of the lane's [`Outbox`], so that a caller takes one lock to add its call and to queue its frame.
//! A `oneshot` channel for each call would need more atomic operations.
//!
//! # Cancellation and completion
//!
//! A caller can drop its call while the response arrives. Both change the state of the same slot under that lock, so one of them comes
//! first:
//!
//! - If the response comes first, it is stored in the slot, and [`Calls::abandon`] removes it.
//! - If the cancellation comes first, the slot is free or belongs to another call. Each request id contains the sequence number of its slot,
//!   so the other call has another id. The late response therefore matches no call and is dropped.

use std::{
    mem,
    ops::Range,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;

use super::ids::Ids;
use crate::{
    message::Status,
    transport::link::{
        lane::{Inbox, Inboxes, Outbox},
        wire::RequestId,
    },
};

/// Answer to a call on a lane. `R` reads the frames of a stream.
pub(crate) enum Answer<R> {
    /// Payload of a Response frame from the lane. Until the caller decodes the payload, it keeps the buffer of the packets that arrived
    /// with it in memory. That buffer is about as large as the largest response on a lane.
    Postcard(Bytes),
    /// The same in the other codec. A field of one byte for the codec would make all copies of an answer unaligned, and slow.
    Protobuf(Bytes),
    /// Response that is too large for a lane and arrives on its own stream. Contains the rest of the stream and the payload of the first
    /// frame. They are boxed because all other variants are small, and answers are moved twice.
    Stream(Box<(R, Bytes)>),
    /// The head of a response whose messages follow on the lane, and their inbox.
    Continued(Box<(Arc<Inbox<R>>, Bytes)>),
    /// The server has confirmed a one-way call.
    Confirmed,
    /// Status from an Error frame, or the reason why no answer will arrive.
    Failed(Status),
}

/// Calls in flight on a lane. The connection's limit on calls bounds the size of the table.
///
/// The fields that each caller writes come first, so that they share the cache line of the lock.
#[repr(C)]
pub(crate) struct Calls<R> {
    /// Index of the first free slot, or [`NO_SLOT`].
    free: u32,
    /// Number of slots that are not free.
    used: u32,
    /// Number of callers that an answer has woken and that have not run since. An estimate, which only decides when a lane writes.
    woken: u32,
    /// Whether the latest call began while another call was in flight.
    was_concurrent: bool,
    slots: Vec<Slot<R>>,
    ids: Ids,
    /// The streams of responses that have begun on the lane, until their bodies are dropped.
    pub(super) inboxes: Inboxes<R>,
}

const NO_SLOT: u32 = u32::MAX;

const NO_ORDER: u64 = u64::MAX;

struct Slot<R> {
    /// Number of calls that have used this slot.
    sequence: u64,
    /// The number of a one-way call, or [`NO_ORDER`].
    order: u64,
    state: State<R>,
}

enum State<R> {
    /// Contains the index of the next free slot.
    Free(u32),
    /// The call waits for its answer. The waker is that of the caller.
    Waiting(Waker),
    /// The answer has arrived, and the caller has not taken it yet.
    Done(Answer<R>),
}

impl<R> Calls<R> {
    pub(super) fn new(ids: Ids) -> Self {
        Self {
            free: NO_SLOT,
            used: 0,
            woken: 0,
            was_concurrent: false,
            slots: Vec::new(),
            ids,
            inboxes: Inboxes::default(),
        }
    }

    /// Returns the number of calls in the table, with or without an answer.
    pub(super) const fn len(&self) -> u32 {
        self.used
    }

    /// Returns whether a call that begins now will probably stay alone. After concurrent calls, it is more likely the first of a burst,
    /// whose calls should share a packet.
    pub(super) const fn expects_single(&self) -> bool {
        self.used == 0 && !self.was_concurrent
    }

    /// Adds a call and returns its request id.
    ///
    /// The answer wakes `waker`, so the caller does not have to call [`poll_answer`](Self::poll_answer) to register it.
    #[inline]
    pub(super) fn begin(&mut self, waker: Waker) -> RequestId {
        if self.free == NO_SLOT {
            self.grow();
        }
        self.was_concurrent = self.used > 0;
        self.used += 1;
        let (index, slot) = (self.free, &mut self.slots[self.free as usize]);
        if let State::Free(next) = mem::replace(&mut slot.state, State::Waiting(waker)) {
            self.free = next;
        }
        (slot.sequence, slot.order) = (slot.sequence + 1, NO_ORDER);
        self.ids.with_slot(slot.sequence, index)
    }

    /// Records the number by which the server confirms a one-way call.
    pub(super) fn set_order(&mut self, id: RequestId, order: u64) {
        self.slots[Ids::slot(id) as usize].order = order;
    }

    /// Answers the one-way calls with these numbers, and collects the wakers of their callers.
    pub(super) fn confirm(&mut self, numbers: &Range<u64>, wake: &mut Vec<Waker>) {
        for index in 0..self.slots.len() {
            if numbers.contains(&self.slots[index].order) && self.slots[index].is_waiting() {
                wake.push(self.store(index, Answer::Confirmed));
            }
        }
    }

    #[cold]
    fn grow(&mut self) {
        self.free = u32::try_from(self.slots.len()).expect("the limit on calls is far below 2^32");
        self.slots.push(Slot {
            sequence: 0,
            order: NO_ORDER,
            state: State::Free(NO_SLOT),
        });
    }

    /// Takes the answer to the call in a slot, and frees the slot.
    #[inline]
    pub(super) fn poll_answer(&mut self, index: u32, cx: &Context<'_>) -> Poll<Answer<R>> {
        if let State::Waiting(waker) = &mut self.slots[index as usize].state {
            waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        let ended = || Answer::Failed(Status::internal("a call was polled after its end"));
        Poll::Ready(self.abandon(index).unwrap_or_else(ended))
    }

    /// Frees the slot of a call. Returns its answer, if one has arrived.
    #[inline]
    pub(super) fn abandon(&mut self, index: u32) -> Option<Answer<R>> {
        let state = &mut self.slots[index as usize].state;
        if matches!(state, State::Free(_)) {
            return None;
        }
        self.used -= 1;
        match mem::replace(state, State::Free(mem::replace(&mut self.free, index))) {
            State::Done(answer) => {
                self.woken = self.woken.saturating_sub(1);
                Some(answer)
            }
            State::Free(_) | State::Waiting(_) => None,
        }
    }

    /// Returns whether the call with this id waits for its answer. The id may come from the peer, so all of it is compared.
    #[inline]
    pub(super) fn is_waiting(&self, id: RequestId) -> bool {
        let index = Ids::slot(id);
        let slot = self.slots.get(index as usize);
        slot.is_some_and(|slot| slot.is_waiting() && self.ids.with_slot(slot.sequence, index) == id)
    }

    /// Stores the answer to a call. Returns the waker of its caller, to be woken after the lock is released.
    ///
    /// # Errors
    /// Returns the answer if no call with this id waits, for example after a cancellation.
    #[inline]
    pub(super) fn complete(
        &mut self,
        id: RequestId,
        answer: Answer<R>,
    ) -> Result<Waker, Answer<R>> {
        if !self.is_waiting(id) {
            return Err(answer);
        }
        Ok(self.store(Ids::slot(id) as usize, answer))
    }

    #[inline]
    fn store(&mut self, index: usize, answer: Answer<R>) -> Waker {
        self.woken += 1;
        match mem::replace(&mut self.slots[index].state, State::Done(answer)) {
            State::Waiting(waker) => waker,
            State::Free(_) | State::Done(_) => unreachable!("only waiting calls are answered"),
        }
    }

    /// Returns whether answers have woken callers that have not run yet. Forgets these callers unless `keep` is set, because a caller may
    /// never poll its call again.
    pub(super) const fn has_woken(&mut self, keep: bool) -> bool {
        if !keep {
            self.woken = 0;
        }
        self.woken > 0
    }

    /// Returns whether a call waits for its answer, or has a stream of responses.
    pub(super) fn has_waiting(&self) -> bool {
        !self.inboxes.is_empty() || self.slots.iter().any(Slot::is_waiting)
    }
}

impl<R> Slot<R> {
    const fn is_waiting(&self) -> bool {
        matches!(self.state, State::Waiting(_))
    }
}

/// Fails all calls that wait on a lane.
pub(super) fn fail_all<R>(lane: &Outbox<Calls<R>>, status: &Status) {
    let mut wake = Vec::new();
    let mut inboxes = lane.calls(|calls| {
        for index in 0..calls.slots.len() {
            if calls.slots[index].is_waiting() {
                wake.push(calls.store(index, Answer::Failed(status.clone())));
            }
        }
        Vec::from_iter(
            calls
                .inboxes
                .iter()
                .map(|(id, inbox)| (*id, Arc::clone(inbox))),
        )
    });
    // A simulation must repeat the order.
    inboxes.sort_unstable_by_key(|(id, _)| *id);
    for (_, inbox) in inboxes {
        // A call with a response was accepted.
        inbox.fail(status.clone().with_accepted());
    }
    wake.into_iter().for_each(Waker::wake);
}

#[cfg(test)]
mod tests {
    use super::{super::ids::IdSource, *};

    fn begin(calls: &mut Calls<()>) -> RequestId {
        calls.begin(Waker::noop().clone())
    }

    #[test]
    fn an_answer_to_a_cancelled_call_is_dropped() {
        let mut calls = Calls::new(IdSource::new().for_lane());
        let id = begin(&mut calls);
        assert!(calls.is_waiting(id));
        assert!(calls.abandon(Ids::slot(id)).is_none());
        assert!(!calls.is_waiting(id));
        let other = begin(&mut calls);
        assert_eq!(Ids::slot(other), Ids::slot(id), "the slot is reused");
        assert_ne!(other, id, "the id is not reused");
        assert!(!calls.is_waiting(id), "a late answer finds no call");
        let late = Answer::Failed(Status::internal("late"));
        assert!(calls.complete(id, late).is_err());
        assert!(calls.is_waiting(other));
    }

    #[test]
    fn only_the_complete_id_finds_a_call() {
        let source = IdSource::new();
        let [mut calls, mut others] = [(); 2].map(|()| Calls::new(source.for_lane()));
        let (id, of_stream) = (begin(&mut calls), calls.ids.without_slot(1));
        assert!(calls.is_waiting(id));
        assert!(!calls.is_waiting(of_stream));
        assert!(!calls.is_waiting(begin(&mut others)), "of another lane");
        for byte in 0..16 {
            let mut changed = id;
            changed.0[byte] ^= 1;
            assert!(!calls.is_waiting(changed), "byte {byte}");
        }
    }

    #[test]
    fn only_the_first_call_after_a_burst_expects_further_calls() {
        let mut calls = Calls::<()>::new(IdSource::new().for_lane());
        assert!(calls.expects_single());
        for (burst, expected) in [(1, true), (3, false), (2, false), (1, true)] {
            let ids: Vec<_> = (0..burst)
                .map(|_| calls.begin(Waker::noop().clone()))
                .collect();
            for id in ids {
                assert!(!calls.expects_single());
                calls.abandon(Ids::slot(id));
            }
            assert_eq!(calls.expects_single(), expected, "after {burst} calls");
        }
    }
}
