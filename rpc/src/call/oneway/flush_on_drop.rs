//! [`FlushOnDrop`]: completes the one-way calls of a program that forgets `close`.

use std::sync::Arc;

use super::{account::Account, exit::block_until};
use crate::{call::connection::Destination, platform};

/// Waits some seconds for the calls of a channel, when code outside of a task, such as `main`, drops its last clone. The runtime would
/// end directly afterwards.
pub(crate) struct FlushOnDrop(Destination);

impl FlushOnDrop {
    /// Returns `None` if no other thread runs the tasks of the current runtime.
    pub(crate) fn new(destination: &Destination) -> Option<Arc<Self>> {
        platform::has_worker_threads().then(|| Arc::new(Self(destination.clone())))
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        // A worker must not block, and the runtime usually outlives the task.
        if tokio::task::try_id().is_none() {
            block_until(|| Account::of(&self.0).is_settled());
        }
    }
}
