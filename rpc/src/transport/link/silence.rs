//! Detection of a silent peer, for clients and servers.
//!
//! Silence has three causes that look alike: an outage, a paused peer, and a peer that is gone.
//! Calls survive the first two, so silence alone closes a connection only after a long time. A short
//! silence makes a client avoid the connection, and makes both sides look for proof of the third.

use std::{pin::pin, time::Duration};

use super::{io::Link, pulse::KEEP_ALIVE, route::NARROW_TIME};
use crate::platform::{Instant, sleep, timeout};

/// Default time after which the connection to a silent peer is closed. After an outage of 30 seconds,
/// iroh's back-off can delay the next connection to a relay by as long again.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(75);

/// Interval of the checks for new packets. A silent peer is detected up to this much later than the timeout.
const STEP: Duration = Duration::from_millis(875);

/// Returns [`STEP`], stretched like the keep-alives of the link.
fn step_of(link: &impl Link) -> Duration {
    STEP.mul_f64(link.keep_alive().div_duration_f64(KEEP_ALIVE).max(1.0))
}

/// Number of silent steps after which this side sends a packet that the peer acknowledges.
///
/// Keep-alives are usually more frequent. On an endpoint that is configured with infrequent keep-alives, silence alone proves nothing.
const PROBE_AFTER: u32 = 2;

/// Number of silent steps after which the link is asked whether the peer is known to have exited.
/// Otherwise the peer is suspected from then on.
///
/// An earlier answer would not be reliable: a NAT router also reports a closed port while the peer behind it changes its network.
const GONE_AFTER: u32 = 4;

/// Number of checks for new packets per step after the network of this side has changed.
const CHECKS_AFTER_CHANGE: u32 = 8;

/// Time after a change of this side's network in which this side may be unable to send, even if it receives packets.
///
/// If the new network has no default route, iroh 1.7 sends from the old address for up to six seconds (`PendingNetworkChangeNotify`).
const SETTLE_TIME: Duration = Duration::from_secs(7);

/// Resolves to the length of the silence when the peer is lost.
///
/// A peer is lost when the link reports that the peer has exited, or when the peer has been silent for both `at_least` and
/// [`Pulse::max_silence`](super::Pulse::max_silence) while this side [is not roaming](Silence::is_roaming). The peer is silent while the counter `heard` does not
/// change. `on_step` is called after each step. It must send something that the peer acknowledges if [`Silence::needs_probe`] is true.
pub(super) async fn silent<L: Link>(
    link: &L,
    at_least: Duration,
    mut heard: impl FnMut() -> u64,
    mut on_step: impl FnMut(&Silence),
) -> Duration {
    if link.max_silence().is_none() {
        return std::future::pending().await;
    }
    let mut silence = Silence {
        step: step_of(link),
        ..Silence::new(heard(), link.network_changes())
    };
    loop {
        let began = Instant::now();
        let mut checks = if silence.has_network_changed() {
            CHECKS_AFTER_CHANGE
        } else {
            1
        };
        let wait = silence.step / checks;
        let step = async {
            while checks > 0 {
                sleep(wait).await;
                checks -= 1;
                if silence.has_network_changed() && heard() != silence.received {
                    break;
                }
            }
        };
        let may_ask = silence.asks_if_gone() && !silence.has_network_changed();
        // Boxed, because every connection would otherwise keep the memory of this rare check.
        let is_gone = async { may_ask && Box::pin(link.is_gone()).await };
        let ((), is_gone) = tokio::join!(step, is_gone);
        // If timers are late in this process, so is the task that receives packets.
        let now = Instant::now();
        let is_late = now - began > silence.step + STEP / 2;
        let received = heard();
        if link.check_path(silence.is_suspect()) {
            // Keep-alives arrive, but the data of calls does not.
            silence.received = received;
            silence.steps = silence
                .steps
                .max(NARROW_TIME.div_duration_f64(silence.step).ceil() as u32);
        }
        silence.step(received, link.network_changes(), is_late, now);
        let silent = silence.length();
        let allowed = link.max_silence().unwrap_or(Duration::MAX).max(at_least);
        if silence.needs_probe() && silent >= allowed && !silence.is_roaming()
            || is_gone && silence.is_suspect()
        {
            return silent;
        }
        on_step(&silence);
    }
}

/// Reason for closing a connection whose path is too narrow.
pub(super) const NARROW_PATH: &str = "only small packets arrive, and QUIC needs an MTU of 1228 bytes (1248 over IPv6); \
    raise the MTU, or use a relay or gRPC";

/// Waits for `future` for at most `limit`, not counting the time in which the peer is silent. That time is
/// limited like the silence of the link.
pub(super) async fn while_heard<T>(
    link: &impl Link,
    limit: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    // Reading the counter locks the connection, which most waits are too short to need.
    let (mut left, mut received) = (limit, None);
    let mut excused = link.max_silence().unwrap_or_default().max(MAX_SILENCE);
    loop {
        // Keep-alives arrive at least once in this time.
        let wait = left.min(step_of(link) * PROBE_AFTER);
        if let Ok(output) = timeout(wait, &mut future).await {
            return Some(output);
        }
        let now = link.packets().received;
        if received.replace(now) != Some(now) || link.max_silence().is_none() || excused < wait {
            left -= wait;
        } else {
            excused -= wait;
        }
        if left.is_zero() {
            return None;
        }
    }
}

/// State machine that counts the steps in which no packet arrived from the peer.
///
/// The length of a silence is counted in steps instead of elapsed time. Time in which this process was suspended therefore does not count.
#[derive(Debug)]
pub(super) struct Silence {
    received: u64,
    steps: u32,
    step: Duration,
    /// Number of network changes of this side at the last step.
    changes: u64,
    /// Number of network changes of this side that certainly precede the last received packet.
    changes_before_packet: u64,
    /// End of the [`SETTLE_TIME`] of the last network change, until that time has passed.
    settles_at: Option<Instant>,
    has_returned: bool,
}

impl Silence {
    fn new(received: u64, changes: u64) -> Self {
        Self {
            received,
            steps: 0,
            step: STEP,
            changes,
            changes_before_packet: changes,
            settles_at: None,
            has_returned: false,
        }
    }

    /// Records a step. A step that took too long (`is_late`) does not count as silent.
    fn step(&mut self, received: u64, changes: u64, is_late: bool, now: Instant) {
        if received == self.received {
            self.steps += u32::from(!is_late);
            self.has_returned = false;
        } else {
            self.has_returned = self.steps > 0 && self.has_network_changed();
            self.received = received;
            self.steps = 0;
            // A change that is first seen in this step may have happened after the packet, so it must not be included here.
            self.changes_before_packet = self.changes;
        }
        if changes != self.changes {
            self.changes = changes;
            self.settles_at = Some(now + SETTLE_TIME);
        }
        self.settles_at.take_if(|at| *at <= now);
    }

    pub(super) fn length(&self) -> Duration {
        self.step * self.steps
    }

    /// Returns whether the peer has left a probe unanswered.
    pub(super) fn has_missed_probe(&self) -> bool {
        self.steps > PROBE_AFTER
    }

    /// Returns whether the next step checks that the peer has not exited. The check sends many
    /// packets, and a peer that is silent because of its load would never recover from one in each step.
    /// The first checks have no gaps, because a host reports a closed port only once a second.
    fn asks_if_gone(&self) -> bool {
        (GONE_AFTER - 1..2 * GONE_AFTER).contains(&self.steps)
            || self.steps % GONE_AFTER == GONE_AFTER - 1
    }

    /// Returns whether new calls should avoid the connection.
    pub(super) fn is_suspect(&self) -> bool {
        self.steps >= GONE_AFTER
    }

    /// Returns whether this side must send a packet that the peer acknowledges.
    pub(super) fn needs_probe(&self) -> bool {
        self.steps >= PROBE_AFTER
    }

    /// Returns whether a silence that followed a change of this side's network ended in this step.
    pub(super) fn has_returned(&self) -> bool {
        self.has_returned
    }

    /// Returns whether a change of this side's network may still prevent the exchange of packets, in either direction.
    ///
    /// In that case a missing answer is no evidence that the peer has failed.
    pub(super) fn is_roaming(&self) -> bool {
        self.has_network_changed() || self.is_settling()
    }

    /// Returns whether this side's network has changed within [`SETTLE_TIME`].
    pub(super) fn is_settling(&self) -> bool {
        self.settles_at.is_some()
    }

    /// Returns whether the network of this side may have changed since the last received packet.
    fn has_network_changed(&self) -> bool {
        self.changes != self.changes_before_packet
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records steps, each given as the total numbers of received packets and of network changes.
    ///
    /// Returns the number of silent steps, whether the network has changed, and whether the peer has returned.
    fn after(steps: &[(u64, u64)]) -> (u32, bool, bool) {
        let mut silence = Silence::new(10, 1);
        for (received, changes) in steps {
            silence.step(*received, *changes, false, Instant::now());
        }
        (
            silence.steps,
            silence.has_network_changed(),
            silence.has_returned(),
        )
    }

    #[test]
    fn a_change_of_the_network_excuses_the_silence_after_it() {
        assert_eq!(after(&[(11, 1), (11, 1)]), (1, false, false));
        assert_eq!(after(&[(11, 1), (11, 1), (11, 2)]), (2, true, false));
        assert!(after(&[(11, 1), (11, 1), (11, 2), (12, 2)]).2);
        // The network may have changed after the last packet of the same step.
        assert_eq!(after(&[(11, 1), (12, 2), (12, 2)]), (1, true, false));
        let mut silence = Silence::new(10, 1);
        silence.step(10, 1, true, Instant::now());
        assert_eq!(silence.steps, 0, "this process was busy");
        // A packet arrived over the new network.
        assert_eq!(after(&[(11, 2), (12, 2), (12, 2)]), (1, false, false));
    }

    #[test]
    fn received_packets_end_roaming_only_when_the_network_has_settled() {
        let (mut silence, changed_at) = (Silence::new(10, 1), Instant::now());
        silence.step(11, 1, false, changed_at - STEP);
        assert!(!silence.is_roaming());
        for step in 0..12 {
            let since = STEP * step;
            silence.step(12 + u64::from(step), 2, false, changed_at + since);
            assert_eq!(silence.is_roaming(), since < SETTLE_TIME, "{since:?}");
        }
        // Without a packet, roaming does not end.
        silence.step(23, 3, false, changed_at + 2 * SETTLE_TIME);
        silence.step(23, 3, false, changed_at + 4 * SETTLE_TIME);
        assert!(silence.is_roaming());
    }
}
