//! [`Carrier`]: completes the one-way calls whose callers have gone on.

use std::{
    future::poll_fn,
    mem::{self, DropGuard},
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

use crate::platform::{Handle, lock};

/// Polls calls on one task, which exists while there are calls. Clones share that task.
#[derive(Clone)]
pub(crate) struct Carrier(Arc<Shared>);

struct Shared {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    added: Vec<BoxFuture<'static, ()>>,
    is_running: bool,
    task: Option<Waker>,
}

impl Carrier {
    pub(crate) fn new(runtime: Handle) -> Self {
        let state = Mutex::default();
        Self(Arc::new(Shared { runtime, state }))
    }

    pub(crate) fn carry(self, call: BoxFuture<'static, ()>) {
        let mut state = lock(&self.0.state);
        state.added.push(call);
        let (was_running, task) = (mem::replace(&mut state.is_running, true), state.task.take());
        drop(state);
        task.into_iter().for_each(Waker::wake);
        if was_running {
            return;
        }
        // If the runtime ends, the calls must be dropped, so that they count as lost.
        let shared = DropGuard::new(Arc::clone(&self.0), |shared| {
            let state = mem::take(&mut *lock(&shared.state));
            drop(state);
        });
        self.0.runtime.spawn(async move {
            let mut calls = FuturesUnordered::new();
            poll_fn(|cx| {
                loop {
                    let Some(added) = shared.take(cx, calls.is_empty()) else {
                        return Poll::Ready(());
                    };
                    // A layer of the client may panic.
                    calls.extend(
                        added
                            .into_iter()
                            .map(|call| AssertUnwindSafe(call).catch_unwind()),
                    );
                    while std::task::ready!(calls.poll_next_unpin(cx)).is_some() {}
                }
            })
            .await;
            DropGuard::dismiss(shared);
        });
    }
}

impl Shared {
    /// Takes the calls that were added, and lets the next one wake the task. Returns `None` if the task must end.
    fn take(&self, cx: &Context<'_>, is_idle: bool) -> Option<Vec<BoxFuture<'static, ()>>> {
        let mut state = lock(&self.state);
        state.is_running = !(is_idle && state.added.is_empty());
        state.task = state.is_running.then(|| cx.waker().clone());
        state.is_running.then(|| mem::take(&mut state.added))
    }
}
