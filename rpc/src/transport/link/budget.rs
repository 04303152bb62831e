//! [`Budget`]: what the streams of a connection share: its windows, the turns of its writers, and the count of its queued bytes.

use std::{
    collections::HashMap,
    fmt,
    future::poll_fn,
    mem::{self, DropGuard},
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::Notify;

use super::{limits::MAX_UNREAD_STREAMS, windows::Windows};
use crate::{
    call::{Allowance, Charge, Intake, LARGE_RESPONSE_BYTES},
    message::Result,
    platform::{lock, timeout},
};

/// Step, in streams, by which the receive window of the connection grows.
const STREAMS_STEP: usize = 8;

/// Maximum time that a stream of messages leaves free window space to the lanes.
const LANES_FIRST: Duration = Duration::from_millis(10);

/// Bytes of a large message that are written before other tasks run, while the connection also carries small calls.
/// Shorter turns slow uploads down, and do not make the small calls faster.
pub(super) const SHORT_TURN_BYTES: usize = 64 * 1024;

/// Bytes of a large message that are written before other tasks run, on a connection without small calls. Shorter turns would cost a
/// sixth of the throughput.
const LONG_TURN_BYTES: usize = 1024 * 1024;

/// Number of turns that stay short after a small call.
const SHORT_TURNS: usize = 128;

/// Budget of one connection and the peak of its use. Clones share the same budget.
#[derive(Clone, Debug)]
pub(super) struct Budget(Arc<Inner>);

struct Inner {
    /// Bytes that were read from all streams.
    read_bytes: AtomicUsize,
    /// Number of open streams that carry messages.
    streams: AtomicUsize,
    /// Number of streams for which the connection's receive window has room.
    window_streams: AtomicUsize,
    windows: Box<dyn Windows>,
    /// The memory of the peer, if this side serves it.
    memory: Option<Arc<Allowance>>,
    /// Whether the streams carry the peer's calls, and not the responses to calls of this side.
    is_server: bool,
    queued_bytes: AtomicUsize,
    peak_bytes: AtomicUsize,
    /// Number of lanes with frames that they cannot write.
    blocked_lanes: AtomicUsize,
    on_unblocked_lanes: Notify,
    /// Whether a frame was queued on a lane since the last turn of a large message.
    lanes_are_used: AtomicBool,
    /// Number of turns that remain short.
    short_turns: AtomicUsize,
}

impl Budget {
    /// Creates the budget of a client's connection. If this side also serves the peer, incomplete responses count towards its `memory`.
    pub(super) fn of_client(windows: impl Windows, memory: Option<Arc<Allowance>>) -> Self {
        Self::new(Box::new(windows), memory, false)
    }

    /// Creates the budget of a client without a connection.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn detached() -> Self {
        struct Unlimited;
        impl Windows for Unlimited {}
        Self::of_client(Unlimited, None)
    }

    pub(super) fn of_server(windows: impl Windows, memory: Arc<Allowance>) -> Self {
        Self::new(Box::new(windows), Some(memory), true)
    }

    fn new(windows: Box<dyn Windows>, memory: Option<Arc<Allowance>>, is_server: bool) -> Self {
        Self(Arc::new(Inner {
            read_bytes: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            window_streams: AtomicUsize::new(0),
            windows,
            memory,
            is_server,
            queued_bytes: AtomicUsize::new(0),
            peak_bytes: AtomicUsize::new(0),
            blocked_lanes: AtomicUsize::new(0),
            on_unblocked_lanes: Notify::new(),
            lanes_are_used: AtomicBool::new(false),
            short_turns: AtomicUsize::new(0),
        }))
    }

    pub(super) fn windows(&self) -> &dyn Windows {
        &*self.0.windows
    }

    pub(super) fn read_bytes(&self) -> &AtomicUsize {
        &self.0.read_bytes
    }

    /// Returns the meter for the responses to a call, if this side also serves the peer.
    pub(super) fn intake_of_responses(&self) -> Option<Intake> {
        let memory = self.0.memory.as_ref()?;
        Some(Intake::of_responses(Charge::new(memory, false)))
    }

    /// Waits for `room` to send `bytes`.
    ///
    /// # Errors
    /// The bytes are a large response that [must make way](Allowance::left_unread).
    pub(super) async fn unless_unread<T>(
        &self,
        bytes: usize,
        room: impl Future<Output = T>,
    ) -> Result<T> {
        let is_counted = self.0.is_server && bytes > LARGE_RESPONSE_BYTES;
        let Some(memory) = self.0.memory.as_ref().filter(|_| is_counted) else {
            return Ok(room.await);
        };
        // The future is boxed when it is first polled. Most writes complete before that.
        let unread = async {
            Box::pin(memory.left_unread(|| self.windows().payload_bytes().0, || true)).await
        };
        tokio::select! {
            biased;
            room = room => Ok(room),
            status = unread => Err(status),
        }
    }

    /// Counts a stream of messages until the guard is dropped.
    ///
    /// Unread messages occupy the receive window that all streams share. The window therefore grows with the number of streams.
    pub(super) fn stream(&self) -> OpenStream {
        let streams = self.0.streams.fetch_add(1, Ordering::Relaxed) + 1;
        let wanted = streams.next_multiple_of(STREAMS_STEP);
        if self.0.window_streams.fetch_max(wanted, Ordering::Relaxed) < wanted {
            let most = if self.0.is_server {
                MAX_UNREAD_STREAMS
            } else {
                usize::MAX
            };
            self.windows().make_room(wanted.min(most));
        }
        OpenStream(self.clone())
    }

    /// Gives lanes precedence over streams of messages until the guard is dropped, because a lane waits for window space.
    ///
    /// All streams share the connection's window, and streams of messages can fill it. Space that becomes free goes to the first writer.
    /// Without this precedence a lane would compete with hundreds of streams, and so would the most urgent call.
    pub(super) fn lane_is_blocked(&self) -> BlockedLane {
        self.0.blocked_lanes.fetch_add(1, Ordering::SeqCst);
        BlockedLane(self.clone())
    }

    /// Polls `write` until it is ready, but not while a lane waits for window space.
    pub(super) async fn after_lanes<T>(
        &self,
        mut write: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> T {
        loop {
            if self.has_blocked_lanes() {
                Box::pin(self.lanes_unblocked()).await;
            }
            // Attempt one write. If there is no room, the next wake-up ends this future, and the loop checks the lanes again.
            let mut attempted = false;
            let written = poll_fn(|cx| {
                if mem::replace(&mut attempted, true) {
                    return Poll::Ready(None);
                }
                write(cx).map(Some)
            });
            if let Some(written) = written.await {
                return written;
            }
        }
    }

    /// Resolves when no lane waits for window space, at the latest after [`LANES_FIRST`].
    ///
    /// A lane takes window space as soon as it is free. A lane that is still blocked after this time waits for something else, such as
    /// its own stream's window, and must not block the other streams.
    async fn lanes_unblocked(&self) {
        let mut unblocked = pin!(self.0.on_unblocked_lanes.notified());
        // Register before the check: lanes that become free after the check then still wake this task.
        unblocked.as_mut().enable();
        if self.has_blocked_lanes() {
            let _ = timeout(LANES_FIRST, unblocked).await;
        }
    }

    /// Records that a frame was queued on a lane.
    #[inline]
    pub(super) fn on_lane_frame(&self) {
        // The flag is usually set already. Reading it first leaves the cache line shared between threads.
        if !self.0.lanes_are_used.load(Ordering::Relaxed) {
            self.0.lanes_are_used.store(true, Ordering::Relaxed);
        }
    }

    /// Returns how many bytes of a large message may be written before other tasks run.
    pub(super) fn turn_bytes(&self) -> usize {
        let short_turns = &self.0.short_turns;
        if self.0.lanes_are_used.swap(false, Ordering::Relaxed) {
            short_turns.store(SHORT_TURNS, Ordering::Relaxed);
        }
        let one_less = |turns: usize| turns.checked_sub(1);
        match short_turns.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less) {
            Ok(_) => SHORT_TURN_BYTES,
            Err(_) => LONG_TURN_BYTES,
        }
    }

    fn has_blocked_lanes(&self) -> bool {
        self.0.blocked_lanes.load(Ordering::SeqCst) > 0
    }

    /// Adds `bytes` to the queued bytes.
    pub(super) fn add(&self, bytes: usize) {
        let queued = self.0.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if queued > self.peak_bytes() {
            self.0.peak_bytes.fetch_max(queued, Ordering::Relaxed);
        }
    }

    /// Subtracts `bytes` from the queued bytes.
    pub(super) fn sub(&self, bytes: usize) {
        self.0.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns the highest number of bytes that were queued at the same time, in both directions together.
    pub(super) fn peak_bytes(&self) -> usize {
        self.0.peak_bytes.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget")
            .field("streams", &self.streams)
            .field("queued_bytes", &self.queued_bytes)
            .finish_non_exhaustive()
    }
}

/// Guard of a lane with frames that it cannot write.
#[derive(Debug)]
pub(super) struct BlockedLane(Budget);

impl Drop for BlockedLane {
    fn drop(&mut self) {
        let Budget(inner) = &self.0;
        if inner.blocked_lanes.fetch_sub(1, Ordering::SeqCst) == 1 {
            inner.on_unblocked_lanes.notify_waiters();
        }
    }
}

/// Peak memory use of a server's connections.
#[derive(Debug, Default)]
pub struct Peaks {
    /// By the address of the budget.
    open: Mutex<HashMap<usize, Budget>>,
    ended: AtomicUsize,
}

impl Peaks {
    /// Returns the highest number of bytes that one connection had queued at the same time.
    ///
    /// Connections that have ended count as well.
    #[must_use]
    pub fn most_bytes(&self) -> usize {
        let open = self.open();
        let ended = self.ended.load(Ordering::Relaxed);
        open.values()
            .map(Budget::peak_bytes)
            .fold(ended, usize::max)
    }

    /// Adds an open connection. When the guard is dropped, the connection is removed and its peak is kept.
    pub(super) fn watch(&self, budget: &Budget) -> impl Drop + use<'_> {
        let address = Arc::as_ptr(&budget.0).addr();
        self.open().insert(address, budget.clone());
        DropGuard::new(budget.clone(), move |budget| {
            let mut open = self.open();
            open.remove(&address);
            self.ended.fetch_max(budget.peak_bytes(), Ordering::Relaxed);
        })
    }

    fn open(&self) -> MutexGuard<'_, HashMap<usize, Budget>> {
        lock(&self.open)
    }
}

/// Guard of an open stream that carries messages.
#[derive(Debug)]
pub(super) struct OpenStream(Budget);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn streams_write_once_no_lane_is_blocked() {
        let budget = Budget::detached();
        let lanes = [budget.lane_is_blocked(), budget.lane_is_blocked()];
        let write = budget.after_lanes(|_| Poll::Ready(Instant::now()));
        let free = async {
            let [first, second] = lanes;
            tokio::task::yield_now().await;
            drop(first);
            sleep(LANES_FIRST / 2).await;
            drop(second);
        };
        let begin = Instant::now();
        let (written, ()) = tokio::join!(write, free);
        assert_eq!(written - begin, LANES_FIRST / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_that_stays_blocked_delays_streams_only_briefly() {
        let budget = Budget::detached();
        let _lane = budget.lane_is_blocked();
        let begin = Instant::now();
        let written = budget.after_lanes(|_| Poll::Ready(Instant::now())).await;
        // The paused clock advances in steps of one millisecond.
        assert!(written - begin <= LANES_FIRST + Duration::from_millis(1));
    }

    #[test]
    fn turns_are_short_while_there_are_small_calls() {
        let budget = Budget::detached();
        assert_eq!(budget.turn_bytes(), LONG_TURN_BYTES);
        budget.on_lane_frame();
        for _ in 0..SHORT_TURNS {
            assert_eq!(budget.turn_bytes(), SHORT_TURN_BYTES);
        }
        assert_eq!(budget.turn_bytes(), LONG_TURN_BYTES);
    }

    #[test]
    fn the_peak_of_a_server_is_the_highest_peak_of_its_connections() {
        let peaks = Peaks::default();
        assert_eq!(peaks.most_bytes(), 0);
        let (first, second) = (Budget::detached(), Budget::detached());
        let watched = [peaks.watch(&first), peaks.watch(&second)];
        first.add(30);
        first.sub(30);
        second.add(20);
        assert_eq!(peaks.most_bytes(), 30);
        drop(watched);
        assert_eq!(peaks.most_bytes(), 30, "connections that have ended count");
        let _watched = peaks.watch(&second);
        second.add(15);
        assert_eq!(peaks.most_bytes(), 35);
    }
}
