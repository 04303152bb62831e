//! Delays between automatic restarts.

use std::time::Duration;

use crate::vm::api::RecoveryPolicy;

/// Delay before the first restart, if the policy does not set one.
const FIRST_DELAY: Duration = Duration::from_secs(1);

/// Returns the delay before the next automatic restart, after `done` consecutive restarts. Returns `None` if the policy has no attempts
/// left.
#[must_use]
pub(crate) fn delay(policy: &RecoveryPolicy, done: u32) -> Option<Duration> {
    if done >= policy.attempts {
        return None;
    }
    let growth = match policy.backoff {
        0 => 2,
        backoff => backoff,
    };
    let cap = match policy.max_delay {
        Duration::ZERO => Duration::from_secs(5 * 60),
        max => max,
    };
    let first = match policy.delay {
        Duration::ZERO => FIRST_DELAY,
        delay => delay,
    };
    let factor = growth.checked_pow(done).unwrap_or(u32::MAX);
    Some(first.checked_mul(factor).unwrap_or(cap).min(cap))
}
