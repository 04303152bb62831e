//! [`Schedule`]: decides on which task, and when, each call of a lane or an HTTP/2 connection begins.
//!
//! With several workers, [`Runners`] run each call that is not inline, so that a handler that computes delays no other call. The
//! caller of a one-way method cannot await its effect. Later calls therefore begin only when its handler
//! has ended or waits. A `Sequencer` makes the later one-way calls wait for its end.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::SetOnce;

use super::runners::Runners;
use crate::{
    call::BoxFuture,
    platform::{Sleep, has_workers, is_simulated, requeue, sleep},
};

/// The later calls that wait for a one-way call.
#[derive(PartialEq, Eq)]
pub(crate) enum Order {
    BeforeAll,
    /// Clients of gRPC send one-way calls in the background, so other calls overtake them anyway.
    #[cfg(feature = "grpc")]
    BeforeOneway,
}

pub(crate) struct Schedule {
    order: Order,
    is_parallel: bool,
    /// Set when the last one-way call has begun.
    oneway: Option<Arc<SetOnce<()>>>,
    runners: Runners,
    /// Wakes a writer that waits for its batch.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Schedule {
    pub(crate) fn new(order: Order) -> Self {
        Self {
            order,
            // A simulation stands for servers with several workers.
            is_parallel: has_workers() || is_simulated(),
            oneway: None,
            runners: Runners::default(),
            timer: None,
        }
    }

    pub(crate) const fn is_parallel(&self) -> bool {
        self.is_parallel
    }

    /// Returns the turn of the next call, or `None` if it begins at once on the current task.
    #[inline]
    pub(crate) fn next(
        &mut self,
        is_oneway: bool,
        is_inline: impl FnOnce() -> bool,
    ) -> Option<Turn> {
        self.oneway.take_if(|it| it.initialized());
        let after = self
            .oneway
            .clone()
            .filter(|_| is_oneway || self.order == Order::BeforeAll);
        if !self.is_parallel || after.is_none() && is_inline() {
            return None;
        }
        Some(Turn {
            after,
            own: is_oneway.then(|| Begun(Arc::clone(self.oneway.insert(Arc::default())))),
        })
    }

    /// Runs a call on another task when its turn has come.
    pub(crate) fn start(&mut self, turn: Turn, call: BoxFuture<'static, ()>) {
        let is_ordered = turn.after.is_some() || turn.own.is_some();
        self.runners.push(if is_ordered || is_simulated() {
            Box::pin(turn.run(call))
        } else {
            call
        });
    }

    /// Records that the current task may wait before the next call.
    pub(crate) const fn end_batch(&mut self) {
        self.runners.end_batch();
    }

    /// Returns `Ready` when the queued responses should be written.
    pub(crate) fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.runners.poll_batch(cx).is_ready() {
            return Poll::Ready(());
        }
        // One timer serves many batches, because an early wake-up does no harm.
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep(MAX_WRITER_SLEEP)));
        while timer.as_mut().poll(cx).is_ready() {
            timer.set(sleep(MAX_WRITER_SLEEP));
        }
        Poll::Pending
    }
}

/// The place of a call in a [`Schedule`].
pub(crate) struct Turn {
    after: Option<Arc<SetOnce<()>>>,
    own: Option<Begun>,
}

impl Turn {
    async fn run(mut self, mut call: BoxFuture<'static, ()>) {
        if is_simulated() {
            // Workers that have taken calls in order can begin them in any order. Here the seed decides.
            requeue().await;
        }
        if let Some(after) = self.after {
            after.wait().await;
        }
        poll_fn(|cx| {
            let _begun = self.own.take();
            call.as_mut().poll(cx)
        })
        .await;
    }
}

/// Lets the later calls begin when it is dropped.
struct Begun(Arc<SetOnce<()>>);

impl Drop for Begun {
    fn drop(&mut self) {
        let _ = self.0.set(());
    }
}

/// Time after which a waiting writer looks at its batch again. Usually a runner wakes it. But if no worker is ever idle, the runners can
/// stay queued behind a busy handler.
const MAX_WRITER_SLEEP: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::{runtime::Builder, sync::oneshot};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_writer_goes_on_if_no_worker_reaches_the_runners() {
        let busy = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let mut schedule = Schedule::new(Order::BeforeAll);
        let ((begins, begun), (ends, ended)) = (mpsc::channel(), mpsc::channel());
        let (finishes, finished) = oneshot::channel();
        {
            let _runners = busy.enter();
            schedule.runners.push(Box::pin(async move {
                begins.send(()).unwrap();
                ended.recv().unwrap()
            }));
            schedule
                .runners
                .push(Box::pin(async move { finishes.send(()).unwrap() }));
        }
        let worker = std::thread::spawn(move || busy.block_on(finished));
        begun.recv().unwrap();
        tokio::select! {
            biased;
            () = sleep(Duration::from_secs(3600)) => panic!("nothing has woken the writer"),
            () = poll_fn(|cx| schedule.poll_batch(cx)) => {}
        }
        ends.send(()).unwrap();
        worker.join().unwrap().unwrap();
    }
}
