//! [`Events`]: changes that an operator needs afterwards.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::UNIX_EPOCH,
};

use blixard_rpc::status::OneLine;
use serde::Serialize;

/// Logs the events of a node, and keeps the latest events for the status page. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Mutex<VecDeque<Event>>>);

#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    unix_seconds: u64,
    is_problem: bool,
    text: String,
}

impl Events {
    /// Records an event whose text viewers may see. Programs can select log lines by `kind`.
    pub(crate) fn record(&self, kind: &'static str, is_problem: bool, text: &str) {
        self.record_redacted(kind, is_problem, text, text);
    }

    /// Records an event with `text` in the log, and with `redacted` on the status page.
    pub(crate) fn record_redacted(
        &self,
        kind: &'static str,
        is_problem: bool,
        text: &str,
        redacted: &str,
    ) {
        if is_problem {
            tracing::warn!(target: "blixard_node", kind, message = %OneLine(text));
        } else {
            tracing::info!(target: "blixard_node", kind, message = %OneLine(text));
        }
        let mut events = self.lock();
        events.truncate(MAX_EVENTS - 1);
        events.push_front(Event {
            unix_seconds: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
            is_problem,
            text: redacted.to_owned(),
        });
    }

    /// Returns the events, starting with the latest.
    pub(super) fn recent(&self) -> VecDeque<Event> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Event>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const MAX_EVENTS: usize = 100;
