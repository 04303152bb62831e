//! [`Deliveries`]: one handle's view of the one-way calls to its destination.

use std::sync::{
    OnceLock,
    atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Acquire, Relaxed},
    },
};

use tokio::sync::Notify;

use super::{account::Account, exit::Loss};
use crate::{
    call::connection::Destination,
    message::{Result, Status},
    platform::until,
};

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
    /// Number of the calls through this handle that have not ended, and the notification of the last end.
    pub(super) own_calls: AtomicU64,
    pub(super) own_calls_ended: Notify,
}

impl Deliveries {
    /// Returns the destination. The first call sets it, or creates one for this handle alone.
    pub(crate) fn bind(&self, find: impl FnOnce() -> Option<Destination>) -> &Destination {
        self.destination.get_or_init(|| {
            let destination = find().unwrap_or_default();
            let reported = Account::of(&destination).reported;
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
        Account::settled(destination).await;
        self.report(before)
    }

    /// Flushes, and also reports the lost calls of other handles that a flush has reported already.
    pub(crate) async fn flush_last(&self) -> Result<()> {
        self.flush().await?;
        self.report(self.own_failures.load(Relaxed))
    }

    /// Returns the numbers of failed calls so far: those through this handle, and all to its destination.
    pub(crate) fn failures(&self) -> (u64, u64) {
        let all = Account::of(self.destination()).failed;
        (self.own_failures.load(Relaxed), all)
    }

    /// Waits until this handle has no calls, and leaves their failures to a flush.
    pub(crate) async fn settled(&self) {
        until(&self.own_calls_ended, || {
            (self.own_calls.load(Acquire) == 0).then_some(())
        })
        .await;
    }

    /// Refuses further calls, and waits for the others. A later flush reports their failures.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.destination().begin_close();
        Account::settled(self.destination()).await;
    }

    /// Reports the failures of the destination beyond the `known` ones.
    pub(crate) fn report(&self, known: u64) -> Result<()> {
        let mut account = Account::of(self.destination());
        account.losses.drain(..).for_each(Loss::reported);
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
        self.destination
            .get()
            .inspect(|destination| destination.publish(None));
    }
}

#[cold]
fn closed() -> Status {
    Status::failed_precondition("the channel was closed: connect again for further calls")
        .with_not_accepted()
}
