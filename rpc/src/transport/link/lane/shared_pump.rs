//! Shares the pump of a client's lane between the lane's task and callers.
//!
//! A caller that is alone on its lane runs the pump itself: it writes its request and reads its response without waking the lane's
//! task. This saves one wake-up in each direction. It also avoids waking another worker thread: tokio runs at most three tasks in a row
//! that wake each other on one thread, and without this the task that sends the next request would be the fourth.
//!
//! # Why no wake-up is lost
//!
//! The pump is behind a mutex, and the code that holds the mutex is called its holder. Three rules keep the lane going:
//!
//! 1. **The task is the default.** [`Taken::poll`] polls the pump with the waker of the task. Whatever the pump then waits for, be it data
//!    to read, room to write or a queued frame, wakes the task. The caller can drop the pump at any time.
//! 2. **Only reading is handed over.** [`Taken::listen`] registers the waker of the caller for received data. A stream remembers one waker,
//!    so the task is no longer woken by received data. Queued frames and room to write still wake the task.
//! 3. **The task takes reading back.** Every poll of the pump by rule 1 reads first and thereby registers the task again. A caller that
//!    has called `listen` must therefore take the pump and poll it when it is woken, or call [`Taken::wake_task`] when it is dropped.
//!
//! A caller listens only if its call is the only one on the lane, which it checks while it holds the pump. The table of calls has a lock,
//! so a second call either was in the table before that check, and then the first caller does not listen, or it finds the first call in
//! the table. In the latter case it does not try to take the pump. It queues its frame in a way that wakes the task, which thereby takes
//! reading back.
//!
//! If [`SharedPump::try_take`] finds the mutex locked, a caller that listens needs to do nothing. The holder locked the mutex after the
//! caller began to listen. It either takes reading back by rule 3, or wakes the task, or finds the queue full. In the last case the task is
//! waiting for room to write, and reads as soon as it is woken for that. A caller that has queued a frame and wants to write it wakes
//! the task. The lock of the queue orders this with the holder: the holder finds the frame, or has registered the task before.

use std::{
    future::poll_fn,
    mem::DropGuard,
    sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError},
    task::{Context, Poll, Waker},
};

use super::{
    outbox::CloseOnDrop,
    pump::{Frames, LaneEnd, Pump, Read},
};
use crate::transport::link::io::{RecvHalf, SendHalf};

/// Pump of a lane that callers can run instead of the lane's task.
pub(crate) struct SharedPump<S, R, F: Frames>(Mutex<State<S, R, F>>);

struct State<S, R, F: Frames> {
    /// Set while the task of the lane runs.
    pump: Option<Pump<S, R, F>>,
    /// Waker of the task. Set by its first poll.
    task: Option<Waker>,
    /// End of the lane, if a caller has found it. The task returns it.
    end: Option<LaneEnd>,
}

impl<S: SendHalf, R: RecvHalf, F: Frames> SharedPump<S, R, F> {
    /// Creates a shared pump that callers cannot take until [`run`](Self::run) is polled.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State {
            pump: None,
            task: None,
            end: None,
        }))
    }

    /// Runs `pump` until the lane ends, and returns the pump.
    ///
    /// The outbox is closed and the pump is no longer shared when this future completes or is dropped.
    pub(crate) async fn run(&self, pump: Pump<S, R, F>) -> (LaneEnd, Option<Pump<S, R, F>>) {
        let closer = CloseOnDrop(Arc::clone(&pump.outbox));
        self.lock().pump = Some(pump);
        // Removes the pump when the task of the lane ends, even if the task is aborted.
        let unshare = DropGuard::new((), |()| {
            // Two statements: the lock is released before the pump is dropped.
            let pump = self.lock().pump.take();
            drop(pump);
        });
        let end = poll_fn(|cx| {
            let mut state = self.lock();
            let State { pump, task, end } = &mut *state;
            match (end.take(), pump) {
                (Some(end), _) => Poll::Ready(end),
                (None, None) => Poll::Ready(LaneEnd::Finished),
                (None, Some(pump)) => {
                    match task {
                        Some(task) => task.clone_from(cx.waker()),
                        None => *task = Some(cx.waker().clone()),
                    }
                    pump.poll(cx)
                }
            }
        });
        let end = end.await;
        drop(closer);
        let pump = self.lock().pump.take();
        drop(unshare);
        (end, pump)
    }

    /// Takes the pump, unless another thread is running it at this moment or the lane has ended.
    ///
    /// The pump is returned when the result is dropped. The caller must not keep it beyond the current poll: the task blocks meanwhile.
    pub(crate) fn try_take(&self) -> Option<Taken<'_, S, R, F>> {
        let state = match self.0.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(state)) => state.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        let is_running = state.pump.is_some() && state.end.is_none();
        let task = state.task.clone().filter(|_| is_running)?;
        Some(Taken { state, task })
    }

    fn lock(&self) -> MutexGuard<'_, State<S, R, F>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Pump that a caller has taken from the task of the lane.
pub(crate) struct Taken<'a, S, R, F: Frames> {
    state: MutexGuard<'a, State<S, R, F>>,
    task: Waker,
}

impl<S: SendHalf, R: RecvHalf, F: Frames> Taken<'_, S, R, F> {
    /// Reads and writes as far as possible. The task of the lane is woken for the rest.
    pub(crate) fn poll(&mut self) {
        let Some(pump) = &mut self.state.pump else {
            return;
        };
        if let Poll::Ready(end) = pump.poll(&mut Context::from_waker(&self.task)) {
            self.end(end);
        }
    }

    /// Reads as far as possible, and wakes `cx` instead of the task when more data arrives.
    ///
    /// Afterwards the caller must take the pump and [`poll`](Self::poll) it when it is woken, or [wake the task](Self::wake_task).
    pub(crate) fn listen(&mut self, cx: &mut Context<'_>) {
        if self.state.end.is_some() {
            return;
        }
        match self.state.pump.as_mut().map(|pump| pump.poll_read(cx)) {
            Some(Ok(Read::Waiting)) | None => {}
            Some(Ok(_)) => self.task.wake_by_ref(),
            Some(Err(error)) => self.end(LaneEnd::Failed(error)),
        }
    }

    /// Wakes the task, which then reads again.
    pub(crate) fn wake_task(&self) {
        self.task.wake_by_ref();
    }

    /// Returns the handler of received frames.
    pub(crate) fn frames(&mut self) -> Option<&mut F> {
        self.state.pump.as_mut().map(|pump| &mut pump.frames)
    }

    fn end(&mut self, end: LaneEnd) {
        self.state.end = Some(end);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use bytes::Bytes;
    use tokio::{spawn, task::yield_now};

    use super::{
        super::outbox::{Outbox, Wake},
        *,
    };
    use crate::transport::link::{
        budget::Budget,
        io::{Broken, StreamCode},
        stream::{FrameReader, ReadError},
        wire::Header,
    };

    /// Both halves of a stream that accepts a limited number of bytes and has nothing to read.
    #[derive(Clone, Default)]
    struct Narrow(Arc<Mutex<Sides>>);

    #[derive(Default)]
    struct Sides {
        room: usize,
        written: usize,
        writer: Option<Waker>,
        reader: Option<Waker>,
    }

    impl SendHalf for Narrow {
        fn poll_write(
            &mut self,
            cx: &mut Context<'_>,
            chunks: &mut &mut [Bytes],
        ) -> Poll<Result<(), Broken>> {
            let sides = &mut *self.0.lock().unwrap();
            let bytes = sides.room.min(chunks[0].len());
            if bytes == 0 {
                sides.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            sides.room -= bytes;
            sides.written += bytes;
            let _ = chunks[0].split_to(bytes);
            if chunks[0].is_empty() {
                *chunks = &mut [];
            }
            Poll::Ready(Ok(()))
        }

        fn set_priority(&mut self, _: i32) {}

        fn finish(&mut self) {}

        fn reset(&mut self, _: StreamCode) {}

        fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
            std::future::ready(())
        }
    }

    impl RecvHalf for Narrow {
        fn poll_read(
            &mut self,
            cx: &mut Context<'_>,
            _: &mut [Bytes],
        ) -> Poll<Result<usize, Broken>> {
            self.0.lock().unwrap().reader = Some(cx.waker().clone());
            Poll::Pending
        }

        fn stop(&mut self, _: StreamCode) {}
    }

    /// Waker of a caller that records whether it was woken.
    #[derive(Default)]
    struct Caller(AtomicBool);

    impl std::task::Wake for Caller {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    struct Nothing;

    impl Frames for Nothing {
        type Calls = ();

        fn on_frame(&mut self, _: Header, _: &[u8], _: &Bytes) -> Result<(), ReadError> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn the_task_completes_what_a_caller_has_begun() {
        let budget = Budget::detached();
        let (stream, outbox) = (Narrow::default(), Outbox::new(budget.clone(), ()));
        let shared = Arc::new(SharedPump::new());
        assert!(shared.try_take().is_none(), "the task does not run yet");
        let pump = Pump::new(
            stream.clone(),
            FrameReader::new(stream.clone(), budget),
            Arc::clone(&outbox),
            Nothing,
        );
        let task = spawn({
            let shared = Arc::clone(&shared);
            async move { shared.run(pump).await.0 }
        });
        yield_now().await;
        let sides = || stream.0.lock().unwrap();
        let caller = Arc::new(Caller::default());
        // Signals received data and returns whether the caller was woken, rather than the task.
        let wakes_caller = || {
            let reader = sides().reader.take().unwrap();
            reader.wake();
            caller.0.swap(false, Ordering::Relaxed)
        };
        let waker = Waker::from(Arc::clone(&caller));

        // The caller writes as much as there is room for, and listens.
        sides().room = 10;
        outbox.put(Wake::Never, |out| out.extend_from_slice(&[7; 100]));
        let mut taken = shared.try_take().unwrap();
        assert!(
            shared.try_take().is_none(),
            "only one caller can have the pump"
        );
        taken.poll();
        taken.listen(&mut Context::from_waker(&waker));
        drop(taken);
        assert_eq!(sides().written, 10);
        assert!(wakes_caller());

        // The task writes the rest and takes reading back.
        sides().room = 1000;
        let writer = sides().writer.take().unwrap();
        writer.wake();
        yield_now().await;
        assert_eq!(sides().written, 100);
        assert!(!wakes_caller());

        // The task also takes reading back when another caller queues a frame.
        let mut taken = shared.try_take().unwrap();
        taken.listen(&mut Context::from_waker(&waker));
        drop(taken);
        assert!(wakes_caller());
        outbox.put(Wake::Now, |out| out.extend_from_slice(&[7; 100]));
        yield_now().await;
        assert_eq!(sides().written, 200);
        assert!(!wakes_caller());

        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        assert!(
            shared.try_take().is_none(),
            "the pump is dropped with the task"
        );
        assert!(outbox.is_closed());
    }
}
