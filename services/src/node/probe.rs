//! [`Probe`]: determines the condition of a component. [`Watched`]: a component with a probe that runs periodically.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    task::AbortHandle,
    time::{sleep, timeout},
};

use super::{components::Component, condition::Condition};

/// Determines the condition of a component. Closures that return a future implement this trait.
pub trait Probe: Send + 'static {
    /// Determines the condition. The future is dropped if it takes longer than 30 seconds.
    fn probe(&mut self) -> impl Future<Output = Condition> + Send;
}

impl<F, A> Probe for F
where
    F: FnMut() -> A + Send + 'static,
    A: Future<Output = Condition> + Send,
{
    fn probe(&mut self) -> impl Future<Output = Condition> + Send {
        self()
    }
}

impl Component {
    /// Runs the probe immediately, and again `every` time after it has finished, and reports its results.
    ///
    /// If a run takes longer than 30 seconds, the component counts as not serving until a later run succeeds. If
    /// the probe panics, the component counts as not serving, and the probe does not run again.
    ///
    /// # Panics
    ///
    /// Panics if called outside of a Tokio runtime.
    #[must_use = "dropping the value removes the component from the node"]
    pub fn watched(self, mut probe: impl Probe, every: Duration) -> Watched {
        let component = Arc::new(self);
        // The task holds only a weak reference, so dropping the returned `Watched` removes the component without
        // waiting for a running probe.
        let told = Arc::downgrade(&component);
        let broken = Weak::clone(&told);
        let watching = async move {
            loop {
                let found = timeout(PROBE_PATIENCE, probe.probe()).await;
                let Some(component) = told.upgrade() else {
                    return;
                };
                component.set(found.unwrap_or_else(|_| {
                    Condition::NotServing(format!("it has not responded within {PROBE_PATIENCE:?}"))
                }));
                drop(component);
                sleep(every).await;
            }
        };
        let task = tokio::spawn(watching);
        let abort = task.abort_handle();
        tokio::spawn(async move {
            if task.await.is_err_and(|error| error.is_panic())
                && let Some(component) = broken.upgrade()
            {
                component.set(Condition::NotServing(
                    "its probe panicked: see the log".into(),
                ));
            }
        });
        Watched { component, abort }
    }
}

/// A component whose condition is determined by a probe. Dropping it removes the component from the node.
#[derive(Debug)]
pub struct Watched {
    component: Arc<Component>,
    abort: AbortHandle,
}

impl Watched {
    /// Returns the name of the component.
    #[must_use]
    pub fn name(&self) -> &str {
        self.component.name()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// Maximum duration of a probe. The slowest probe boots a guest on a node that may be busy.
pub(crate) const PROBE_PATIENCE: Duration = Duration::from_secs(30);
