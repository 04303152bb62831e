//! [`Executions`]: decides whether a failed call may count as not accepted.
//!
//! A layer can return any status, also after the handler has run. The end of each path therefore
//! counts the calls that it takes: a generated server, or the client of a transport. Code that sends
//! a call again or answers a peer believes a refusal only if this count has not grown.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use crate::message::Status;

/// Number of attempts of one call that may have reached a handler. Calls that no code
/// [watches](Self::watch) have no counter.
#[derive(Clone, Debug)]
pub(crate) struct Executions(Option<Arc<AtomicUsize>>);

impl Executions {
    pub(crate) const UNWATCHED: Self = Self(None);

    /// Returns the function that corrects the status of the attempt that follows.
    pub(crate) fn watch(&mut self) -> impl FnOnce(Status) -> Status + Send + use<> {
        let count = Arc::clone(self.0.get_or_insert_default());
        let before = count.load(SeqCst);
        move |status| {
            let status = status.of_this_call();
            if count.load(SeqCst) > before {
                status.with_accepted()
            } else {
                status
            }
        }
    }

    /// Counts an attempt that reaches a handler.
    #[inline]
    pub(crate) fn count(&self) {
        if let Some(count) = &self.0 {
            count.fetch_add(1, SeqCst);
        }
    }

    /// Counts an attempt that a transport takes. The returned function takes the attempt back if it
    /// was refused. An attempt that is cancelled stays counted.
    #[inline]
    pub(crate) fn send(&self) -> impl FnOnce(&Status) + Send + use<> {
        self.count();
        let count = self.0.clone();
        move |status| {
            if let Some(count) = count.filter(|_| !status.was_accepted()) {
                count.fetch_sub(1, SeqCst);
            }
        }
    }
}
