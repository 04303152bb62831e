//! [`send`]: the one loop that sends failed calls again, for pools, `Retry`, `CallPolicy` and `DualChannel`.
//!
//! The loop decides whether a call **may** be sent again:
//! - The method is idempotent, the client's policy declares it repeatable, or no handler has seen the call.
//! - The server has not forbidden a retry, and the codec was not the cause. Only the client can
//!   encode a call again.
//! - All messages of the request are still available, and the deadline permits the delay.
//!
//! A server's request for the outline of a call is no failure. A pool answers it within the attempt, and otherwise the typed client does.
//!
//! A [`Policy`] decides where each attempt goes, how long to wait, and when to give up.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use super::{
    replayable::Replayable,
    rule::Repeats,
    throttle::{Pushback, is_in_time},
};
use crate::{
    call::{Request, Response, state::Wait},
    message::{Result, Status, agreement::Declared},
    platform::{sleep, sleep_until},
};

/// The attempts of one call.
pub(crate) trait Policy: Send {
    /// Makes one attempt.
    fn attempt(
        &mut self,
        kept: &mut Replayable<'_>,
    ) -> impl Future<Output = Result<Response>> + Send;

    /// Learns of each failed attempt. Returns the delay before the next attempt, or `None` to give up.
    fn failed(&mut self, status: &Status) -> impl Future<Output = Option<Duration>> + Send;

    /// Returns the methods that may run several times. `None` leaves that to a rule above, if there is one.
    fn repeats(&self) -> Option<Repeats> {
        None
    }

    /// Returns the status of the whole call, from that of the last attempt.
    fn give_up(&mut self, status: Status) -> Status {
        status
    }
}

/// Makes a call, and sends it again where that is safe. `kept_bytes` counts the messages that all
/// calls of the channel keep for this purpose.
#[inline]
pub(crate) fn send(
    mut policy: impl Policy,
    kept_bytes: &Arc<AtomicUsize>,
    request: Request,
) -> impl Future<Output = Result<Response>> {
    let mut kept = Replayable::new(request, kept_bytes);
    async move {
        let mut was_accepted = false;
        loop {
            let status = match policy.attempt(&mut kept).await {
                Ok(response) => {
                    kept.stop();
                    return Ok(response);
                }
                Err(status) => status.of_this_call(),
            };
            if !was_accepted && Declared::wanted(&status).is_some() && !status.was_accepted() {
                return Err(status);
            }
            was_accepted |= status.was_accepted();
            // Boxed to keep the future of successful calls small.
            Box::pin(wait_to_resend(&mut policy, &mut kept, status, was_accepted)).await?;
        }
    }
}

/// Waits until the next attempt is due, or returns the final error of the call. `was_accepted` says
/// whether a handler may have seen any of the attempts.
async fn wait_to_resend<P: Policy>(
    policy: &mut P,
    kept: &mut Replayable<'_>,
    mut status: Status,
    was_accepted: bool,
) -> Result<()> {
    let head = &kept.request;
    let (method, deadline, reroute) = (
        head.method.clone(),
        head.deadline,
        head.attempt.reroute.clone(),
    );
    let is_idempotent = match policy.repeats() {
        Some(Repeats::All) => true,
        None if head.attempt.retrier.tried().is_some() => false,
        Some(Repeats::Idempotent) | None => {
            method.descriptor().is_some_and(|method| method.idempotent)
        }
    };
    let waits = head.attempt.wait == Wait::Above;
    'resend: {
        let delay = match (policy.failed(&status).await, Pushback::of(&status)) {
            (None, _) | (_, Some(Pushback::Never)) => break 'resend,
            (_, Some(Pushback::After(delay))) | (Some(delay), None) => delay,
        };
        if let Some(deadline) =
            deadline.filter(|_| waits && !was_accepted && !is_in_time(deadline, delay))
        {
            // A call that waits for its server ends at its deadline, as it would in a pool.
            sleep_until(deadline).await;
            break 'resend;
        }
        if (was_accepted && !is_idempotent)
            || status.is_wrong_codec()
            || !is_in_time(deadline, delay)
            || !kept.rewind()
        {
            break 'resend;
        }
        let wait = async {
            // Calls that need no delay also work without a timer.
            if !delay.is_zero() {
                sleep(delay).await;
            }
            Ok(())
        };
        if let Err(taken_back) = reroute.wait(wait).await {
            if !was_accepted {
                status = taken_back;
            }
            break 'resend;
        }
        tracing::debug!(path = method.path(), %status, ?delay, "the call is sent again");
        return Ok(());
    }
    let mut status = policy.give_up(status);
    if waits && !status.was_accepted() && !is_in_time(deadline, Duration::ZERO) {
        status = Status::deadline_exceeded(status.message()).with_not_accepted();
    }
    // A refusal says nothing about the earlier attempts.
    Err(if was_accepted {
        status.with_accepted()
    } else {
        status
    })
}
