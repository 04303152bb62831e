//! [`Deliveries`]: one handle's view of the one-way calls to its destination.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use super::destination::Destination;
use crate::status::{Result, Status};

/// State that a channel or a client shares with its clones.
///
/// Each handle reports a failure once. If a flush cleared the failure for all handles, it would hide
/// the loss from the task that has made the call.
#[derive(Default)]
pub(crate) struct Deliveries {
    is_closed: AtomicBool,
    destination: OnceLock<Destination>,
    /// Number of the destination's failures that a flush need not report.
    reported: AtomicU64,
    /// Number of the destination's failures that are those of this handle, or were reported before it existed.
    pub(crate) own_failures: AtomicU64,
}

impl Deliveries {
    /// Returns the destination. The first call sets it, or creates one for this handle alone.
    pub(crate) fn bind(&self, find: impl FnOnce() -> Option<Destination>) -> &Destination {
        self.destination.get_or_init(|| {
            let destination = find().unwrap_or_default();
            let reported = destination.account().reported;
            self.reported.store(reported, Relaxed);
            self.own_failures.store(reported, Relaxed);
            destination
        })
    }

    pub(crate) fn destination(&self) -> &Destination {
        self.bind(|| None)
    }

    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.is_closed() {
            Err(closed())
        } else {
            Ok(())
        }
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    /// Waits for the calls that have begun so far, and reports the failures since the last flush.
    /// Concurrent flushes all report them.
    pub(crate) async fn flush(&self) -> Result<()> {
        let (destination, before) = (self.destination(), self.reported.load(Relaxed));
        destination.settled().await;
        self.report(before)
    }

    /// Flushes, and also reports the lost calls of other handles that a flush has reported already.
    pub(crate) async fn flush_last(&self) -> Result<()> {
        self.flush().await?;
        self.report(self.own_failures.load(Relaxed))
    }

    /// Refuses further calls, and waits for the others. A later flush reports their failures.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.destination().begin_close();
        self.destination().settled().await;
    }

    fn report(&self, known: u64) -> Result<()> {
        let mut account = self.destination().account();
        account.reported = account.failed;
        self.reported.store(account.failed, Relaxed);
        let (Some(last), failed @ 1..) =
            (&account.last_failure, account.failed.saturating_sub(known))
        else {
            return Ok(());
        };
        let message = match failed {
            1 => format!("a one-way call failed: {}", last.message()),
            _ => format!(
                "{failed} one-way calls failed; the last one: {}",
                last.message()
            ),
        };
        Err(Status::new(last.code(), message).with_source(last.clone()))
    }
}

/// Ends the streams of states.
impl Drop for Deliveries {
    fn drop(&mut self) {
        self.destination.get().inspect(|it| it.publish(None));
    }
}

#[cold]
fn closed() -> Status {
    Status::failed_precondition("the channel was closed: connect again for further calls")
        .with_not_accepted()
}
