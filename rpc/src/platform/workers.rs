//! Shares work between the workers of tokio, any of which a handler may occupy for a long time.
//!
//! tokio runs a spawned or woken task next on the same worker, and tells no other worker. If that task
//! computes, the others stay asleep, and none of them watches sockets and timers. A task that wakes itself
//! goes to the back of a queue from which all workers take, and one of them is woken.

use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{runtime::Handle, task::yield_now};

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use super::browser::timeout;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use super::native::timeout;

/// Returns whether the current runtime can run two tasks at once.
#[allow(
    clippy::disallowed_methods,
    reason = "a browser has no runtime, and one thread"
)]
pub(crate) fn has_workers() -> bool {
    Handle::try_current().is_ok_and(|it| it.metrics().num_workers() > 1)
}

/// Lets an idle worker take over the sockets, and the tasks that this one has woken.
pub(crate) async fn wake_worker() {
    if has_workers() {
        requeue().await;
    }
}

/// Acts like [`wake_worker`] each time that a call continues, because its handler may compute after any `await`.
///
/// A timer or a socket wakes the call on the very worker that has watched all timers and sockets until then.
pub(crate) fn waking_workers<F: Future + Unpin>(call: F) -> impl Future<Output = F::Output> {
    waking_workers_until(call, || false)
}

/// Same as [`waking_workers`], until the handler of the call has ended.
pub(crate) fn waking_workers_until<F: Future + Unpin>(
    mut call: F,
    has_ended: impl Fn() -> bool,
) -> impl Future<Output = F::Output> {
    let mut has_waited = false;
    poll_fn(move |cx| {
        if mem::take(&mut has_waited) && has_workers() && !has_ended() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        has_waited = true;
        Pin::new(&mut call).poll(cx)
    })
}

/// Moves the current task to the back of the queue from which all workers take.
pub(crate) async fn requeue() {
    let mut is_due = true;
    poll_fn(|cx| {
        if !mem::take(&mut is_due) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Waits until the runtime has polled sockets and timers.
///
/// `yield_now` ties the task to this worker. If a handler occupies the worker next, the timer frees the task.
pub(crate) async fn yield_to_sockets() {
    if has_workers() {
        let _ = Box::pin(timeout(Duration::from_millis(1), yield_now())).await;
    } else {
        yield_now().await;
    }
}

/// Wakes a task after the tasks that are ready now. With several workers, this holds for the current task only.
///
/// `yield_now` would hide the task from the other workers until this one is idle.
pub(crate) fn wake_last(task: &Waker) {
    if has_workers() {
        task.wake_by_ref();
    } else {
        let _ = pin!(yield_now()).poll(&mut Context::from_waker(task));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_task_that_yields_does_not_wait_for_a_busy_worker() {
        for _ in 0..20 {
            let task = tokio::spawn(async {
                let (continued, receiver) = channel();
                let busy = tokio::spawn(async move {
                    wake_worker().await;
                    receiver.recv_timeout(Duration::from_secs(10))
                });
                yield_to_sockets().await;
                let _ = continued.send(());
                busy.await.unwrap()
            });
            task.await.unwrap().unwrap();
        }
    }
}
