//! Tasks of a page. They run in a [`LocalSet`], which needs no runtime.
//!
//! Handles, cancellation and cooperative scheduling are therefore those of tokio on all platforms.
//! The tasks of `n0_future` differ: for example, a task panics if it aborts itself.

use std::{
    future::pending,
    ops::{Deref, DerefMut},
};

use futures_util::FutureExt as _;
use tokio::{
    runtime::TryCurrentError,
    task::{self, AbortHandle, JoinHandle, LocalSet},
};

/// Starts a task. The future is boxed, so that the module has few copies of tokio's code for tasks.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tasks().spawn_local(future.boxed_local())
}

/// Replaces the handle of a runtime. The event loop exists for as long as the page.
#[derive(Clone, Debug)]
pub(crate) struct Handle;

impl Handle {
    pub(crate) const fn current() -> Self {
        Self
    }

    pub(crate) const fn try_current() -> Result<Self, TryCurrentError> {
        Ok(Self)
    }

    pub(crate) const fn enter(&self) -> &Self {
        self
    }

    pub(crate) fn spawn<T: 'static>(
        &self,
        future: impl Future<Output = T> + 'static,
    ) -> JoinHandle<T> {
        spawn(future)
    }
}

/// A [`task::JoinSet`] whose tasks run in the page.
#[derive(Debug)]
pub(crate) struct JoinSet<T>(task::JoinSet<T>);

impl<T: 'static> JoinSet<T> {
    pub(crate) fn new() -> Self {
        Self(task::JoinSet::new())
    }

    pub(crate) fn spawn(&mut self, future: impl Future<Output = T> + 'static) -> AbortHandle {
        self.0.spawn_local_on(future.boxed_local(), tasks())
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

fn tasks() -> &'static LocalSet {
    thread_local! {
        static TASKS: &'static LocalSet = {
            let tasks = &*Box::leak(Box::new(LocalSet::new()));
            n0_future::task::spawn(tasks.run_until(pending::<()>()));
            tasks
        };
    }
    TASKS.with(|tasks| *tasks)
}
