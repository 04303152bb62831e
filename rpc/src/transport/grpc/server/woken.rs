//! Tells a call whether it has woken the task of its connection.
//!
//! When a request is read, `h2` sometimes wakes the connection to open its window. tokio then keeps that task on the current worker, so the
//! call must yield before its handler begins. A call that yields keeps its runner, which is too expensive for all calls.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Wake, Waker},
};

/// Runs a connection, so that [`wakes_connection`] sees its wake-ups. The future must stay on one task.
pub(super) async fn observed<F: Future>(mut connection: Pin<&mut F>) -> F::Output {
    let mut waker = None;
    poll_fn(|cx| {
        let waker =
            waker.get_or_insert_with(|| Waker::from(Arc::new(Observed(cx.waker().clone()))));
        connection.as_mut().poll(&mut Context::from_waker(waker))
    })
    .await
}

/// Returns the result of `step`, and whether it has woken a connection.
#[inline]
pub(super) fn wakes_connection<T>(step: impl FnOnce() -> T) -> (T, bool) {
    HAS_WOKEN.set(false);
    (step(), HAS_WOKEN.get())
}

struct Observed(Waker);

impl Wake for Observed {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        HAS_WOKEN.set(true);
        self.0.wake_by_ref();
    }
}

thread_local! {
    static HAS_WOKEN: Cell<bool> = const { Cell::new(false) };
}
