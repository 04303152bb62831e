//! [`Backlog`]: lets callers leave the calls that wait for a stalled member or peer. A caller that waited for that peer would keep its
//! calls from all other peers.

use super::{account::Account, sequencer::STALLED_AFTER};
use crate::{
    call::connection::Destination,
    message::{Result, Status},
    platform::sleep,
};

/// The memory that one such call takes from its destination.
pub(crate) struct Backlog {
    destination: Destination,
    bytes: usize,
}

impl Backlog {
    /// Resolves when the caller may leave. A stalled peer delays its callers only once.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the backlog is full.
    pub(super) async fn enter(destination: Destination, message_bytes: usize) -> Result<Self> {
        let (is_stalled, backlog_bytes) = {
            let account = Account::of(&destination);
            (account.is_stalled, account.backlog_bytes)
        };
        if !is_stalled {
            sleep(STALLED_AFTER).await;
        } else if backlog_bytes >= MAX_BACKLOG_BYTES {
            return Err(Status::resource_exhausted(format!(
                "the peer takes no calls, and {MAX_BACKLOG_BYTES} bytes of one-way calls wait for it \
                 (`MAX_BACKLOG_BYTES`): wait for them with `flush`"
            ))
            .with_not_accepted());
        }
        let bytes = message_bytes + TASK_BYTES;
        let mut account = Account::of(&destination);
        account.backlog_bytes += bytes;
        account.is_stalled = true;
        drop(account);
        Ok(Self { destination, bytes })
    }

    /// Records that a transport has taken the call.
    pub(crate) fn leave(self) {
        Account::of(&self.destination).is_stalled = false;
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        let mut account = Account::of(&self.destination);
        account.backlog_bytes -= self.bytes;
        account.is_stalled &= account.backlog_bytes > 0;
    }
}

/// Maximum size of the backlog of one destination.
const MAX_BACKLOG_BYTES: usize = 4 << 20;

/// Memory of a waiting call apart from its message.
const TASK_BYTES: usize = 4096;
