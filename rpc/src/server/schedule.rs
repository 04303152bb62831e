//! [`Schedule`]: decides on which task, and when, each call of a lane or an HTTP/2 connection begins.
//!
//! With several workers, each call that is not inline gets a task, so that a handler that computes delays no other call. The
//! caller of a one-way method cannot await its effect. Later calls therefore begin only when its handler
//! has ended or waits.

use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use tokio::{sync::SetOnce, task::AbortHandle};

use crate::platform::{has_workers, spawn, wake_worker};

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
    /// Whether a call of the current batch has a task. tokio itself wakes a worker for the second one.
    has_spawned: bool,
}

impl Schedule {
    pub(crate) fn new(order: Order) -> Self {
        let is_parallel = has_workers();
        // A simulation stands for servers with several workers.
        #[cfg(feature = "testing")]
        let is_parallel = is_parallel || crate::platform::simulated::Process::current().is_some();
        Self {
            order,
            is_parallel,
            oneway: None,
            has_spawned: false,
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
            wakes_worker: !mem::replace(&mut self.has_spawned, true),
        })
    }

    /// Records that the current task may wait before the next call.
    pub(crate) const fn end_batch(&mut self) {
        self.has_spawned = false;
    }
}

/// The place of a call in a [`Schedule`].
pub(crate) struct Turn {
    after: Option<Arc<SetOnce<()>>>,
    own: Option<Begun>,
    wakes_worker: bool,
}

impl Turn {
    /// Returns whether the call must use [`wake_worker`] itself. A one-way call would lose its order.
    #[cfg(feature = "grpc")]
    pub(crate) const fn leave_waking_to_call(&mut self) -> bool {
        self.wakes_worker &= self.own.is_some();
        self.own.is_none()
    }

    /// Runs a call on a task of its own. When the call first waits, `continues` decides whether it goes on.
    #[inline]
    pub(crate) fn spawn<F: Future<Output = ()> + Send>(
        self,
        call: impl FnOnce() -> F + Send + 'static,
        continues: impl FnOnce() -> bool + Send + 'static,
    ) -> AbortHandle {
        let task = spawn(async move {
            if let Some(after) = &self.after {
                after.wait().await;
            }
            if self.wakes_worker {
                wake_worker().await;
            }
            let (mut call, mut first) = (pin!(call()), Some((self.own, continues)));
            poll_fn(|cx| {
                let has_ended = call.as_mut().poll(cx).is_ready()
                    || first.take().is_some_and(|(_begun, continues)| !continues());
                if has_ended {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
        });
        task.abort_handle()
    }
}

/// Lets the later calls begin when it is dropped.
struct Begun(Arc<SetOnce<()>>);

impl Drop for Begun {
    fn drop(&mut self) {
        let _ = self.0.set(());
    }
}
