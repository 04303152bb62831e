//! [`Side`]: the state of one side, the progress of its calls, and its current probe. Independent of the other side.

use std::time::Duration;

use super::{
    clock::Reading,
    config::DualConfig,
    counts::{Counts, Standing},
    response_time::ResponseTime,
};
use crate::{backoff::Backoff, platform::Instant, status::Status};

/// State of one side.
#[derive(Debug)]
pub(super) struct Side {
    state: State,
    /// The probe in flight.
    probe: Option<Probe>,
    /// Number of probes that were sent.
    probes_sent: u64,
    /// Time of the last probe.
    last_probe: Option<Instant>,
    /// Time of the next probe, if nothing happens before.
    next_probe: Instant,
    last_heard: Option<Instant>,
    /// Active time since which calls wait and no answer arrives.
    silent_since: Option<Duration>,
    counts: Counts,
    response_time: ResponseTime,
    latency: Option<Duration>,
    /// Time at which the side last returned.
    returned_at: Option<Instant>,
    /// Number of consecutive failures, each soon after the side had returned.
    failures: u32,
}

/// Condition of a side.
#[derive(Debug)]
pub(super) enum State {
    /// The side was not probed recently.
    Unknown,
    Up,
    Away(Away),
}

/// Details of a side that is away.
#[derive(Debug)]
pub(super) struct Away {
    /// End of the cool-down.
    until: Instant,
    /// Number of consecutive good probes.
    good_probes: u32,
    /// The side did not answer at all, as opposed to rejecting calls.
    silent: bool,
    reason: Status,
}

/// A probe in flight.
#[derive(Debug)]
struct Probe {
    number: u64,
    sent_at: Instant,
    /// Active time at which the probe was sent, and its timeout.
    sent_active: Duration,
    timeout: Duration,
    /// Whether the response time is meaningful. Unless the side was up, the answer also includes the time to connect.
    timed: bool,
}

/// Changes in the counts of calls.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// A call has begun.
    pub(super) begun: bool,
    /// A call was answered.
    pub(super) answered: bool,
}

impl Side {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: State::Unknown,
            probe: None,
            probes_sent: 0,
            last_probe: None,
            next_probe: now,
            last_heard: None,
            silent_since: None,
            counts: Counts::default(),
            response_time: ResponseTime::default(),
            latency: None,
            returned_at: None,
            failures: 0,
        }
    }

    pub(super) const fn state(&self) -> &State {
        &self.state
    }

    pub(super) const fn is_up(&self) -> bool {
        matches!(self.state, State::Up)
    }

    pub(super) const fn is_away(&self) -> bool {
        matches!(self.state, State::Away(_))
    }

    /// Returns whether the side went away without an answer.
    pub(super) const fn is_silent(&self) -> bool {
        matches!(self.state, State::Away(Away { silent: true, .. }))
    }

    pub(super) fn standing(&self) -> Standing {
        match &self.state {
            State::Unknown => Standing::Unknown,
            State::Up => Standing::Up,
            State::Away(Away { reason, .. }) => Standing::Away(reason.clone()),
        }
    }

    /// Returns the smoothed response time, if it was measured.
    pub(super) const fn latency(&self) -> Option<Duration> {
        self.latency
    }

    pub(super) const fn response_time(&self) -> &ResponseTime {
        &self.response_time
    }

    // Events of calls.

    /// Records the counts of calls.
    pub(super) fn count(&mut self, counts: Counts, reading: &Reading) -> Progress {
        let before = std::mem::replace(&mut self.counts, counts);
        let progress = Progress {
            begun: counts.begun != before.begun,
            answered: counts.answered != before.answered,
        };
        if progress.answered {
            self.record_answer(reading.now);
        } else if reading.was_suspended || !(progress.begun || counts.waiting() > 0) {
            self.silent_since = None;
        } else {
            let is_waited_for = before.waiting() > 0;
            let since = if is_waited_for {
                reading.active_before
            } else {
                reading.active
            };
            self.silent_since.get_or_insert(since);
        }
        progress
    }

    /// Records that a call was lost. The side is probed soon.
    pub(super) fn suspect(&mut self, config: &DualConfig, now: Instant) {
        if self.is_away() {
            return;
        }
        // Limits the rate of probes if a handler always answers with `UNAVAILABLE`.
        let soonest = self
            .last_probe
            .map_or(now, |last| now.max(last + config.silence));
        self.next_probe = self.next_probe.min(soonest);
    }

    // Probes.

    /// Starts a probe if one is due, and returns its number. The probe may take at least `min_timeout`.
    pub(super) fn start_probe(
        &mut self,
        config: &DualConfig,
        reading: &Reading,
        min_timeout: Duration,
    ) -> Option<u64> {
        if self.probe.is_some() {
            return None;
        }
        let is_due = match self.state {
            State::Unknown => true,
            State::Up => self.is_silent_for_long(config, reading) || self.next_probe <= reading.now,
            State::Away(_) => self.next_probe <= reading.now,
        };
        if !is_due {
            return None;
        }
        // Otherwise the answer includes the time to connect.
        let timed = self.is_up();
        let timeout = if timed {
            self.response_time.timeout(config.probe_timeout)
        } else {
            config.probe_timeout
        };
        self.probes_sent += 1;
        self.last_probe = Some(reading.now);
        self.probe = Some(Probe {
            number: self.probes_sent,
            sent_at: reading.now,
            sent_active: reading.active,
            timeout: timeout.max(min_timeout),
            timed,
        });
        Some(self.probes_sent)
    }

    fn is_silent_for_long(&self, config: &DualConfig, reading: &Reading) -> bool {
        self.silent_since
            .is_some_and(|since| reading.active - since >= config.silence)
    }

    /// Returns the time until the probe times out.
    pub(super) fn probe_expires_in(&self, reading: &Reading) -> Option<Duration> {
        let probe = self.probe.as_ref()?;
        let until = probe.sent_active.saturating_add(probe.timeout);
        Some(until.saturating_sub(reading.active))
    }

    /// Ends the probe if it has timed out. Returns its timeout if no call was answered in the meantime either.
    pub(super) fn expire_probe(
        &mut self,
        config: &DualConfig,
        reading: &Reading,
    ) -> Option<Duration> {
        let probe = self.probe.as_mut()?;
        if reading.was_suspended {
            (probe.sent_at, probe.sent_active) = (reading.now, reading.active);
        }
        if reading.was_late || reading.active - probe.sent_active < probe.timeout {
            return None;
        }
        let heard = self.last_heard.is_some_and(|heard| heard >= probe.sent_at);
        let timeout = probe.timeout;
        self.probe = None;
        self.silent_since = None;
        if heard {
            // The side answers other calls. It is slow, but not away.
            self.next_probe = reading.now + config.probe_interval;
            return None;
        }
        Some(timeout)
    }

    /// Ends the probe with this number after an answer. `took` is the response time of a good answer. Returns `None` if the probe has
    /// already ended, and otherwise whether its response time is meaningful.
    pub(super) fn finish_probe(&mut self, number: u64, took: Option<Duration>) -> Option<bool> {
        let probe = self.probe.take_if(|probe| probe.number == number);
        let timed = probe.map(|probe| probe.timed);
        if let Some(took) = took {
            if timed == Some(true) {
                self.latency = Some(smoothed(self.latency, took));
                self.response_time.record(took);
            } else {
                // The time included connecting, or the probe had timed out too soon.
                self.response_time.record_upper_bound(took);
            }
        }
        timed
    }

    /// Ends a probe without a result. As the deadline of the call is longer than the timeout of the probe, the process was suspended. The
    /// side is probed again.
    pub(super) fn abandon_probe(&mut self, number: u64, now: Instant) {
        let probe = self.probe.take_if(|probe| probe.number == number);
        if probe.is_some() {
            self.next_probe = now;
        }
    }

    /// Records a good probe. Returns whether the side may be used again.
    pub(super) fn record_good_probe(&mut self, config: &DualConfig, now: Instant) -> bool {
        self.record_answer(now);
        self.next_probe = now + config.probe_interval;
        match &mut self.state {
            State::Unknown | State::Up => false,
            State::Away(away) => {
                away.good_probes += 1;
                away.good_probes >= config.good_probes && away.until <= now
            }
        }
    }

    /// Schedules the next probe of a side that is up and has just answered.
    pub(super) fn schedule_probe(&mut self, config: &DualConfig, compare: bool, now: Instant) {
        if !self.response_time.is_measured() {
            // Probe again at once, so that the response time is known before the side may go silent.
            self.next_probe = now;
        } else if !compare {
            self.next_probe = now + config.spare_interval();
        }
    }

    /// Records a bad probe, or one without an answer. Returns whether the side was already away.
    pub(super) fn record_bad_probe(
        &mut self,
        config: &DualConfig,
        why: &Status,
        no_answer: bool,
        now: Instant,
    ) -> bool {
        self.next_probe = now + config.probe_interval;
        let State::Away(away) = &mut self.state else {
            return false;
        };
        away.good_probes = 0;
        away.silent |= no_answer;
        away.reason = why.clone();
        true
    }

    // Transitions.

    /// Resumes probing, because there are calls again.
    pub(super) fn wake(&mut self, now: Instant) {
        self.next_probe = now;
    }

    /// Stops probing.
    pub(super) fn sleep(&mut self) {
        self.probe = None;
        self.silent_since = None;
        if self.is_up() {
            self.state = State::Unknown;
        }
    }

    pub(super) fn come_up(&mut self, now: Instant) {
        self.state = State::Up;
        self.last_heard = Some(now);
    }

    pub(super) fn come_back(&mut self, now: Instant) {
        self.returned_at = Some(now);
        self.come_up(now);
    }

    pub(super) fn go_away(
        &mut self,
        config: &DualConfig,
        reason: Status,
        silent: bool,
        now: Instant,
        random: u64,
    ) {
        let held = self
            .returned_at
            .is_none_or(|since| now.saturating_duration_since(since) >= config.stable_after);
        self.failures = if held { 1 } else { self.failures + 1 };
        self.state = State::Away(Away {
            until: cool_down_end(now, config.cool_down, self.failures, random),
            good_probes: 0,
            silent,
            reason,
        });
        self.probe = None;
        self.next_probe = now + config.probe_interval;
    }

    fn record_answer(&mut self, now: Instant) {
        self.last_heard = Some(now);
        self.silent_since = None;
    }
}

fn cool_down_end(now: Instant, cool_down: Backoff, failures: u32, random: u64) -> Instant {
    let delay = cool_down.delay(failures, random);
    now.checked_add(delay).unwrap_or(now + MAX_COOL_DOWN)
}

/// Smooths the response time over about eight answers: each new time has a weight of a quarter.
fn smoothed(before: Option<Duration>, took: Duration) -> Duration {
    before.map_or(took, |before| (before * 3 + took) / 4)
}

/// Maximum cool-down, one year. Applies to configurations whose times exceed the range of the clock.
const MAX_COOL_DOWN: Duration = Duration::from_secs(365 * 24 * 60 * 60);
