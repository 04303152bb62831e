//! Table of the small calls that wait for their responses, indexed by request id.
//!
//! # Cancellation and completion
//!
//! A caller can drop its call while the response arrives. Both change the state of the same slot under the lock of the table, so one of
//! them comes first:
//!
//! - If the response comes first, it is stored in the slot, and [`Calls::abandon`] drops it.
//! - If the cancellation comes first, the slot is free or belongs to another call. Each request id contains a sequence number of 42 bits,
//!   so the other call has another id. The late response therefore matches no call and is dropped.

use std::{
    fmt,
    sync::{Mutex, PoisonError},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;

use crate::{call::Codec, padded::Padded, status::Status, wire::RequestId};

/// Answer to a call on a lane. `R` reads the frames of a stream.
#[derive(Debug)]
pub(crate) enum Answer<R> {
    /// Codec and payload of a Response frame from the lane. Until the caller decodes the payload, it keeps the buffer of the packets that
    /// arrived with it in memory. That buffer is about as large as the largest response on a lane.
    Response(Option<Codec>, Bytes),
    /// Response that is too large for a lane and arrives on its own stream. Contains the rest of the stream and the payload of the first
    /// frame. The reader is boxed because all other variants are small, and answers are moved twice.
    Stream(Box<R>, Bytes),
    /// Status from an Error frame, or the reason why no answer will arrive.
    Failed(Status),
}

/// A new call in the table.
pub(crate) struct Begun {
    /// Index of the call's slot.
    pub(crate) index: u32,
    pub(crate) id: RequestId,
    /// Whether the table contains no other call.
    pub(crate) is_alone: bool,
}

/// Calls in flight on all lanes of a connection. The connection's limit on calls bounds the size of the table.
pub(crate) struct Calls<R> {
    /// Random beginning of all request ids of the connection.
    prefix: [u8; 6],
    table: Padded<Mutex<Table<R>>>,
}

struct Table<R> {
    slots: Vec<Slot<R>>,
    /// Index of the first free slot, or [`NO_SLOT`].
    free: u32,
    /// Number of slots that are not free.
    used: u32,
    /// Number of callers that an answer has woken and that have not run since. An estimate, which only decides when a lane writes.
    woken: u32,
    /// Number of calls begun so far.
    sequence: u64,
    /// Status of further calls, once the connection is closed.
    closed: Option<Status>,
}

const NO_SLOT: u32 = u32::MAX;

struct Slot<R> {
    id: RequestId,
    lane: u32,
    state: State<R>,
}

enum State<R> {
    /// Contains the index of the next free slot.
    Free(u32),
    /// The call waits for its answer. The waker is that of the caller.
    Waiting(Option<Waker>),
    /// The answer has arrived, and the caller has not taken it yet.
    Done(Answer<R>),
}

impl<R> Calls<R> {
    pub(crate) fn new() -> Self {
        let mut prefix = [0; 6];
        prefix.copy_from_slice(&uuid::Uuid::new_v4().as_bytes()[..6]);
        Self {
            prefix,
            table: Padded(Mutex::new(Table {
                slots: Vec::new(),
                free: NO_SLOT,
                used: 0,
                woken: 0,
                sequence: 0,
                closed: None,
            })),
        }
    }

    /// Returns a request id for a call on its own stream. Such a call needs no slot.
    pub(crate) fn stream_id(&self) -> RequestId {
        let mut table = self.lock();
        table.sequence += 1;
        self.id(NO_SLOT, table.sequence)
    }

    /// Returns whether the table contains at most one call.
    pub(crate) fn is_alone(&self) -> bool {
        self.lock().used <= 1
    }

    /// Adds a call on a lane.
    ///
    /// The answer wakes `waker`, so the caller does not have to call [`poll_answer`](Self::poll_answer) to register it.
    ///
    /// # Errors
    /// The status of the connection, not accepted, if the connection is closed.
    pub(crate) fn begin(&self, lane: u32, waker: Waker) -> Result<Begun, Status> {
        let mut guard = self.lock();
        let table = &mut *guard;
        if let Some(status) = &table.closed {
            return Err(status.clone().with_not_accepted());
        }
        table.sequence += 1;
        let index = match table.slots.get(table.free as usize) {
            Some(Slot {
                state: State::Free(next),
                ..
            }) => std::mem::replace(&mut table.free, *next),
            _ => {
                table.slots.push(Slot {
                    id: RequestId([0; 16]),
                    lane,
                    state: State::Free(NO_SLOT),
                });
                u32::try_from(table.slots.len() - 1).expect("the limit on calls is far below 2^32")
            }
        };
        table.used += 1;
        let id = self.id(index, table.sequence);
        table.slots[index as usize] = Slot {
            id,
            lane,
            state: State::Waiting(Some(waker)),
        };
        let is_alone = table.used == 1;
        Ok(Begun {
            index,
            id,
            is_alone,
        })
    }

    /// Takes the answer to a call and frees its slot.
    pub(crate) fn poll_answer(&self, index: u32, cx: &Context<'_>) -> Poll<Answer<R>> {
        let mut table = self.lock();
        let state = &mut table.slots[index as usize].state;
        match state {
            State::Waiting(Some(waker)) => {
                waker.clone_from(cx.waker());
                return Poll::Pending;
            }
            State::Waiting(waker) => {
                *waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            // Do not free the slot a second time: another call may already use it.
            State::Free(_) => return Poll::Ready(Answer::Failed(ended())),
            State::Done(_) => {}
        }
        let state = table.release(index);
        table.woken = table.woken.saturating_sub(1);
        match state {
            State::Done(answer) => Poll::Ready(answer),
            State::Free(_) | State::Waiting(_) => Poll::Ready(Answer::Failed(ended())),
        }
    }

    /// Removes a call that was cancelled or will not be answered. Returns whether the call was still waiting.
    pub(crate) fn abandon(&self, index: u32) -> bool {
        let mut table = self.lock();
        let state = table.release(index);
        if matches!(state, State::Done(_)) {
            table.woken = table.woken.saturating_sub(1);
        }
        matches!(state, State::Waiting(_))
    }

    #[cfg(test)]
    pub(crate) fn is_waiting(&self, id: RequestId) -> bool {
        let mut table = self.lock();
        table.find(id).is_some()
    }

    /// Completes calls. Answers without a waiting call are dropped, for example after a cancellation.
    ///
    /// The wakers of the callers are appended to `wake`, so that they run without the lock. The caller of `own` is running already, so its
    /// waker is dropped.
    pub(crate) fn complete(
        &self,
        answers: impl Iterator<Item = (RequestId, Answer<R>)>,
        own: Option<RequestId>,
        wake: &mut Vec<Waker>,
    ) {
        let mut table = self.lock();
        for (id, answer) in answers {
            if let Some(slot) = table.find(id)
                && let State::Waiting(Some(waker)) =
                    std::mem::replace(&mut slot.state, State::Done(answer))
                && own != Some(id)
            {
                wake.push(waker);
                table.woken += 1;
            }
        }
    }

    /// Returns whether answers have woken callers that have not run yet. Forgets these callers unless `keep` is set, because a caller may
    /// never poll its call again.
    pub(crate) fn has_woken(&self, keep: bool) -> bool {
        let mut table = self.lock();
        if !keep {
            table.woken = 0;
        }
        table.woken > 0
    }

    /// Returns whether a call on this lane waits for its answer.
    pub(crate) fn has_on_lane(&self, lane: u32) -> bool {
        let table = self.lock();
        let mut slots = table.slots.iter();
        slots.any(|slot| slot.lane == lane && matches!(slot.state, State::Waiting(_)))
    }

    /// Fails all calls of a lane that has ended.
    pub(crate) fn fail_lane(&self, lane: u32, status: &Status) {
        self.fail(|slot| slot.lane == lane, status, None);
    }

    /// Fails all current and future calls.
    pub(crate) fn close(&self, status: &Status) {
        self.fail(|_| true, status, Some(status.clone()));
    }

    fn fail(&self, which: impl Fn(&Slot<R>) -> bool, status: &Status, closed: Option<Status>) {
        let mut wake = Vec::new();
        let mut table = self.lock();
        if closed.is_some() && table.closed.is_none() {
            table.closed = closed;
        }
        for slot in table.slots.iter_mut().filter(|slot| which(slot)) {
            if let State::Waiting(waker) = &mut slot.state {
                wake.extend(waker.take());
                slot.state = State::Done(Answer::Failed(status.clone()));
            }
        }
        drop(table);
        wake.into_iter().for_each(Waker::wake);
    }

    /// Returns a UUID of version 8: six random bytes per connection, 42 bits of the sequence number, and the index of the slot.
    #[allow(
        clippy::cast_possible_truncation,
        reason = "the masks leave only bits that fit"
    )]
    fn id(&self, index: u32, sequence: u64) -> RequestId {
        let high = 0x8000 | (sequence >> 30 & 0x0fff) as u16;
        let low = 0x8000_0000 | (sequence & 0x3fff_ffff) as u32;
        let mut id = [0; 16];
        id[..6].copy_from_slice(&self.prefix);
        id[6..8].copy_from_slice(&high.to_be_bytes());
        id[8..12].copy_from_slice(&low.to_be_bytes());
        id[12..].copy_from_slice(&index.to_be_bytes());
        RequestId(id)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Table<R>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn ended() -> Status {
    Status::internal("a call was polled after its end")
}

impl<R> Table<R> {
    /// Frees a slot, and returns its previous state.
    fn release(&mut self, index: u32) -> State<R> {
        self.used -= 1;
        let next = std::mem::replace(&mut self.free, index);
        std::mem::replace(&mut self.slots[index as usize].state, State::Free(next))
    }

    /// Returns the slot of a waiting call. The index in a request id comes from the peer, so the complete id is compared.
    fn find(&mut self, id: RequestId) -> Option<&mut Slot<R>> {
        let index = u32::from_be_bytes([id.0[12], id.0[13], id.0[14], id.0[15]]);
        self.slots
            .get_mut(index as usize)
            .filter(|slot| slot.id == id && matches!(slot.state, State::Waiting(_)))
    }
}

impl<R> fmt::Debug for Calls<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_are_unique_uuids_of_version_8() {
        let calls = Calls::<()>::new();
        let ids: HashSet<_> = (0..10_000)
            .map(|n| {
                if n % 2 == 0 {
                    calls.stream_id()
                } else {
                    calls.begin(0, Waker::noop().clone()).unwrap().id
                }
            })
            .collect();
        assert_eq!(ids.len(), 10_000);
        for id in ids {
            let uuid = uuid::Uuid::from_bytes(id.0);
            assert_eq!(uuid.get_version_num(), 8);
            assert_eq!(uuid.get_variant(), uuid::Variant::RFC4122);
        }
    }

    #[test]
    fn an_answer_to_a_cancelled_call_is_dropped() {
        let calls = Calls::<()>::new();
        let Begun { index, id, .. } = calls.begin(0, Waker::noop().clone()).unwrap();
        assert!(calls.is_waiting(id));
        assert!(calls.abandon(index));
        assert!(!calls.is_waiting(id));
        let again = calls.begin(0, Waker::noop().clone()).unwrap();
        let other = again.id;
        assert_eq!(again.index, index, "the slot is reused");
        assert_ne!(other, id, "the id is not reused");
        calls.complete(
            [(id, Answer::Failed(Status::internal("late")))].into_iter(),
            None,
            &mut Vec::new(),
        );
        assert!(calls.is_waiting(other));
    }
}
