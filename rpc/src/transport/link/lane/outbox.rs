//! Send queue of a lane.

use std::{
    mem,
    ops::RangeInclusive,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Waker},
};

use bytes::{Bytes, BytesMut};
use tokio::sync::Notify;

use crate::{
    platform::wake_last,
    transport::link::{
        budget::{BlockedLane, Budget},
        limits::MAX_LANE_QUEUE_BYTES,
    },
};

/// Queue of frames that wait to be written to a lane. Its lock also guards a value of type `T`: on a client, the calls of the lane.
///
/// The fields that each caller writes come first, so that they fill one cache line. Those that callers only read follow on other lines.
#[repr(C, align(64))]
pub(crate) struct Outbox<T = ()> {
    /// Length of the queue, readable without the lock.
    ///
    /// It is written under the lock. Readers use it as an estimate, or take the lock first, so relaxed ordering suffices.
    queued_bytes: AtomicUsize,
    queue: Mutex<Queue<T>>,
    /// Whether the lane has ended. Set under the lock of the queue, so that no frame is queued afterwards.
    closed: AtomicBool,
    /// Whether the lane only completes the calls that it already carries.
    retired: AtomicBool,
    /// Number of times that the pump has taken the queue. Written under the lock.
    round: AtomicU64,
    budget: Budget,
    room: Notify,
}

#[repr(C)]
struct Queue<T> {
    bytes: BytesMut,
    calls: T,
    /// Waker of the pump's task while the pump waits for frames.
    pump: Option<Waker>,
    /// Position of the part of the queue that [`Outbox::put_or_amend`] may still change.
    amendable: Option<usize>,
}

/// Returns the part of a queue that its `Budget` counts before the queue is taken. All callers share that counter, so it changes in steps.
const fn counted(bytes: usize) -> usize {
    bytes - bytes % COUNTED_STEP_BYTES
}

const COUNTED_STEP_BYTES: usize = 4096;

/// Time at which the pump is woken to write a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wake {
    /// Wakes the pump immediately.
    Now,
    /// Wakes the pump with [`wake_last`]. Other calls are in flight, and their frames go into the same write.
    Last,
    /// Does not wake the pump, because the code that queues the frame also runs the pump.
    ///
    /// Waking a task that is running would put it at the end of the runtime's queue and wake another worker thread for it.
    Never,
}

/// Reason why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotQueued {
    /// The queue is full.
    Full,
    /// The lane has ended.
    Closed,
}

impl<T> Outbox<T> {
    pub(crate) fn new(budget: Budget, calls: T) -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::new(Queue {
                bytes: BytesMut::new(),
                calls,
                pump: None,
                amendable: None,
            }),
            queued_bytes: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            round: AtomicU64::new(0),
            room: Notify::new(),
            budget,
        })
    }

    /// Returns the number of bytes that wait to be written.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    /// Returns a number that changes when the pump takes the queue. It is exact while a frame is being queued.
    pub(crate) fn round(&self) -> u64 {
        self.round.load(Ordering::Relaxed)
    }

    /// Returns whether the queue has reached [`MAX_LANE_QUEUE_BYTES`].
    pub(crate) fn is_full(&self) -> bool {
        self.queued_bytes() >= MAX_LANE_QUEUE_BYTES
    }

    /// Returns whether the lane has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Makes further calls use another lane.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
        self.wake();
    }

    /// Returns whether the lane only completes the calls that it already carries.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// Returns whether further calls may use this lane.
    pub(crate) fn takes_calls(&self) -> bool {
        !self.is_closed() && !self.is_retired()
    }

    /// Queues the frame that `fill` writes, if the queue is below its limit. `fill` returns when to wake the pump, and the result of this
    /// method.
    ///
    /// One frame may exceed the limit, but no frame is queued above it.
    #[inline]
    pub(crate) fn try_put<R>(
        &self,
        fill: impl FnOnce(&mut BytesMut, &mut T) -> Result<(Wake, R), NotQueued>,
    ) -> Result<R, NotQueued> {
        let mut queue = self.lock();
        if self.is_closed() {
            return Err(NotQueued::Closed);
        }
        if queue.bytes.len() >= MAX_LANE_QUEUE_BYTES {
            return Err(NotQueued::Full);
        }
        let Queue { bytes, calls, .. } = &mut *queue;
        let before = bytes.len();
        let (wake, result) = fill(bytes, calls)?;
        self.on_queued(&mut queue, before, wake);
        Ok(result)
    }

    /// Queues the frames that `fill` writes, regardless of the limit. Use it only for frames whose number is bounded elsewhere.
    pub(crate) fn put(&self, wake: Wake, fill: impl FnOnce(&mut BytesMut)) {
        let mut queue = self.lock();
        if !self.is_closed() {
            let before = queue.bytes.len();
            fill(&mut queue.bytes);
            self.on_queued(&mut queue, before, wake);
        }
    }

    /// Same as [`put`](Self::put), for a frame that can be merged with the previous one of its kind. `fill` gets the position that it
    /// has returned last, unless the pump has taken that frame.
    pub(crate) fn put_or_amend(
        &self,
        wake: Wake,
        fill: impl FnOnce(&mut BytesMut, Option<usize>) -> usize,
    ) {
        let mut queue = self.lock();
        if !self.is_closed() {
            let (before, amendable) = (queue.bytes.len(), queue.amendable);
            queue.amendable = Some(fill(&mut queue.bytes, amendable));
            self.on_queued(&mut queue, before, wake);
        }
    }

    /// Lends the calls of the lane to `access`, under the lock of the queue.
    pub(crate) fn calls<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        access(&mut self.lock().calls)
    }

    /// Waits until the queue is below its limit or the lane has ended.
    pub(crate) async fn room(&self) {
        let room = self.room.notified();
        tokio::pin!(room);
        loop {
            // Register before the check: room that appears after the check then still wakes this task.
            room.as_mut().enable();
            {
                let queue = self.lock();
                if self.is_closed() || queue.bytes.len() < MAX_LANE_QUEUE_BYTES {
                    return;
                }
            }
            room.as_mut().await;
            room.set(self.room.notified());
        }
    }

    /// Wakes the pump.
    pub(crate) fn wake(&self) {
        let pump = self.lock().pump.take();
        if let Some(pump) = pump {
            pump.wake();
        }
    }

    /// Counts the frames that were added to a queue of `before` bytes, and wakes the pump.
    #[inline]
    fn on_queued(&self, queue: &mut Queue<T>, before: usize, wake: Wake) {
        let more_bytes = counted(queue.bytes.len()) - counted(before);
        if more_bytes > 0 {
            self.budget.add(more_bytes);
        }
        self.budget.on_lane_frame();
        self.queued_bytes
            .store(queue.bytes.len(), Ordering::Relaxed);
        // `take_if` writes nothing while the pump is awake, so its cache line stays shared.
        match queue.pump.take_if(|_| wake != Wake::Never) {
            Some(pump) if wake == Wake::Last => wake_last(&pump),
            Some(pump) => pump.wake(),
            None => {}
        }
    }

    /// Takes all queued frames. If there are none, registers `cx` to be woken by the next frame.
    ///
    /// The check and the registration happen under the lock that also guards queueing, so no wake-up is lost.
    pub(crate) fn take(&self, cx: &Context<'_>) -> Option<Bytes> {
        let mut queue = self.lock();
        if queue.bytes.is_empty() {
            match &mut queue.pump {
                Some(pump) => pump.clone_from(cx.waker()),
                pump => *pump = Some(cx.waker().clone()),
            }
            return None;
        }
        let was_full = queue.bytes.len() >= MAX_LANE_QUEUE_BYTES;
        let bytes = queue.bytes.split().freeze();
        queue.amendable = None;
        self.round.store(self.round() + 1, Ordering::Relaxed);
        self.queued_bytes.store(0, Ordering::Relaxed);
        let (min, max) = BUFFER_BYTES.into_inner();
        let capacity = (BUFFERED_QUEUES * bytes.len()).clamp(min, max);
        if queue.bytes.capacity() < capacity / 4 {
            queue.bytes = BytesMut::with_capacity(capacity);
        }
        drop(queue);
        // Counts the rest, so that the peak includes it.
        self.budget.add(bytes.len() - counted(bytes.len()));
        self.budget.sub(bytes.len());
        if was_full {
            self.room.notify_waiters();
        }
        Some(bytes)
    }

    /// Counts the lane as blocked until the guard is dropped, because its frames cannot be written.
    pub(crate) fn blocked(&self) -> BlockedLane {
        self.budget.lane_is_blocked()
    }

    fn close(&self) {
        let mut queue = self.lock();
        self.closed.store(true, Ordering::Release);
        self.budget.sub(counted(queue.bytes.len()));
        let _ = mem::take(&mut queue.bytes);
        self.queued_bytes.store(0, Ordering::Relaxed);
        drop(queue);
        self.room.notify_waiters();
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Closes the queue of a lane when it is dropped, because no pump writes the queue any more.
pub(crate) struct CloseOnDrop<T>(pub(crate) Arc<Outbox<T>>);

impl<T> Drop for CloseOnDrop<T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Capacity of a new buffer, as a multiple of the last queue. A busy lane then allocates rarely.
const BUFFERED_QUEUES: usize = 8;

/// Bounds of the capacity of a new buffer. The lower bound keeps the memory of an idle lane small.
const BUFFER_BYTES: RangeInclusive<usize> = 1024..=16 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_is_small_on_an_idle_lane_and_large_on_a_busy_one() {
        let outbox = Outbox::new(Budget::detached(), ());
        let cx = Context::from_waker(Waker::noop());
        let capacity_after = |bytes: usize| {
            outbox.put(Wake::Now, |out| out.extend_from_slice(&vec![7; bytes]));
            assert_eq!(outbox.take(&cx).map(|taken| taken.len()), Some(bytes));
            outbox.lock().bytes.capacity()
        };
        let (min, max) = BUFFER_BYTES.into_inner();
        assert!(capacity_after(100) <= min);
        assert!(capacity_after(max) >= max);
    }
}
