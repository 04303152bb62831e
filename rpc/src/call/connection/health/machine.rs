//! [`Health`]: the state machine of one destination, without I/O.

use std::{mem, time::Duration};

use super::{
    calls::Counts,
    clock::{ActiveClock, Reading},
    ejection::Ejection,
    response_time::ResponseTime,
    timings::Timings,
};
use crate::{
    message::Status,
    platform::{Instant, after},
};

#[derive(Debug)]
pub(crate) struct Health {
    timings: Timings,
    state: State,
    pub(crate) ejection: Ejection,
    /// Time of the channel's last call, unless the probes have stopped.
    last_call: Option<Instant>,
    clock: ActiveClock,
    /// The counts at the last tick.
    calls: Counts,
    channel_calls: u64,
    last_heard: Option<Instant>,
    /// Active time since which calls wait and no answer arrives.
    silent_since: Option<Duration>,
    /// The probe in flight.
    probe: Option<Probe>,
    probes_sent: u64,
    last_probe: Option<Instant>,
    /// Time of the next probe, if nothing happens before.
    next_probe: Instant,
    response_time: ResponseTime,
    latency: Option<Duration>,
    returned_at: Option<Instant>,
    /// Number of consecutive failures, each soon after a return.
    failures: u32,
}

#[derive(Debug)]
enum State {
    /// The destination was not probed recently.
    Unknown,
    Up,
    Away(Away),
}

#[derive(Debug)]
struct Away {
    /// End of the cool-down.
    until: Instant,
    /// Number of consecutive good probes.
    good_probes: u32,
    /// Whether the destination has not answered at all, as opposed to refusing calls.
    is_silent: bool,
    reason: Status,
}

#[derive(Debug)]
struct Probe {
    number: u64,
    sent_at: Instant,
    /// Active time at which the probe was sent.
    sent_active: Duration,
    timeout: Duration,
    /// Whether the response time is meaningful. Unless the destination was up, it includes the time to connect.
    is_timed: bool,
}

/// The result of a probe.
#[derive(Debug)]
#[allow(unnameable_types, reason = "only the pool of this crate asks for it")]
pub enum Answer {
    /// The health service reports that the server is serving.
    Serving(Duration),
    /// The server answers, but does not tell this client about its health.
    Alive(Duration),
    /// The destination should not be used, for this reason.
    Bad(Status),
    /// Nothing has arrived until the deadline of the call.
    Missing,
}

/// What a channel knows beyond one of its destinations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Surroundings {
    /// The calls to all its destinations. The probes stop while there are none.
    pub(crate) calls: Counts,
    /// Whether another destination is up. Otherwise this one returns with its first answer.
    pub(crate) has_alternative: bool,
    /// Response time of the fastest way to the same server. Distance is no fault of a destination.
    pub(crate) distance: Duration,
    /// Whether a destination that is up is probed at each interval too.
    pub(crate) probes_regularly: bool,
}

/// What the shell must do after a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tick {
    /// Number of the probe to send.
    pub(crate) probe: Option<u64>,
    /// Time of the next tick, unless something happens before.
    pub(crate) next: Option<Instant>,
}

impl Health {
    pub(crate) fn new(timings: Timings, now: Instant) -> Self {
        Self {
            timings,
            state: State::Unknown,
            ejection: Ejection::default(),
            last_call: None,
            clock: ActiveClock::default(),
            calls: Counts::default(),
            channel_calls: 0,
            last_heard: None,
            silent_since: None,
            probe: None,
            probes_sent: 0,
            last_probe: None,
            next_probe: now,
            response_time: ResponseTime::default(),
            latency: None,
            returned_at: None,
            failures: 0,
        }
    }

    pub(crate) const fn is_unknown(&self) -> bool {
        matches!(self.state, State::Unknown)
    }

    pub(crate) const fn is_up(&self) -> bool {
        matches!(self.state, State::Up)
    }

    pub(crate) const fn is_away(&self) -> bool {
        self.why_away().is_some()
    }

    pub(crate) const fn why_away(&self) -> Option<&Status> {
        match &self.state {
            State::Away(away) => Some(&away.reason),
            State::Unknown | State::Up => None,
        }
    }

    /// Returns whether the destination is away because it does not answer.
    pub(crate) const fn is_silent(&self) -> bool {
        matches!(&self.state, State::Away(away) if away.is_silent)
    }

    pub(crate) fn is_avoided(&self, now: Instant) -> bool {
        self.is_away() || self.ejection.is_ejected(now)
    }

    /// Returns the smoothed response time, if it was measured.
    pub(crate) const fn latency(&self) -> Option<Duration> {
        self.latency
    }

    /// Returns the usual response time, or an upper bound of it.
    pub(crate) fn distance(&self) -> Option<Duration> {
        self.response_time.usual()
    }

    /// Returns the timeout of the next probe.
    pub(crate) fn probe_timeout(&self) -> Duration {
        self.response_time
            .timeout(self.timings.min_probe_timeout, self.timings.probe_timeout)
    }

    /// Resumes the probes, because a call needs them.
    pub(crate) fn wake(&mut self, now: Instant) {
        if self.last_call.is_none() {
            self.last_call = Some(now);
            self.clock.stop();
            if self.timings.forgets_when_idle {
                self.next_probe = now;
            }
        }
    }

    /// Records a call that was lost or given up. The destination is probed soon.
    pub(crate) fn suspect(&mut self, now: Instant) {
        if self.is_away() {
            return;
        }
        // Limits the rate of probes if a handler always answers with `UNAVAILABLE`.
        let pause = self.timings.silence.min(self.timings.probe_interval);
        let soonest = self
            .last_probe
            .map_or(now, |last| now.max(after(last, pause)));
        self.next_probe = self.next_probe.min(soonest);
    }

    /// Records that the destination has refused a call.
    pub(crate) fn refused(&mut self, reason: Status, now: Instant, random: u64) {
        if !self.is_away() {
            self.fail(reason, false, now, random);
        }
    }

    /// Evaluates the clock, and the counts of the calls to this destination.
    pub(crate) fn tick(
        &mut self,
        calls: Counts,
        around: Surroundings,
        now: Instant,
        random: u64,
    ) -> Tick {
        let reading = self.clock.read(&self.timings, now);
        if self.count(calls, &reading) {
            self.answered(!around.has_alternative, now);
        }
        let is_used =
            mem::replace(&mut self.channel_calls, around.calls.begun) != around.calls.begun;
        if is_used {
            self.wake(now);
            self.last_call = Some(now);
        }
        let Some(last_call) = self.last_call else {
            return Tick::default();
        };
        let next = after(now, self.timings.tick());
        let is_busy = is_used || around.calls.waiting() > 0 || self.probe.is_some();
        if !is_busy && now.saturating_duration_since(last_call) >= self.timings.idle_after {
            self.sleep();
            // One more tick, because a call may have begun in the meantime.
            return Tick {
                probe: None,
                next: Some(next),
            };
        }
        self.expire_probe(&reading, random);
        let probe = self.start_probe(&reading, around.distance * 2);
        // The next tick must not be later than the timeout of the probe.
        let expires = self.probe.as_ref().map_or(next, |probe| {
            let left = probe
                .sent_active
                .saturating_add(probe.timeout)
                .saturating_sub(reading.active);
            after(now, left.max(Timings::MIN_TICK))
        });
        Tick {
            probe,
            next: Some(next.min(expires)),
        }
    }

    /// Records the result of a probe. Returns whether it has measured the [latency](Self::latency).
    pub(crate) fn finish_probe(
        &mut self,
        number: u64,
        answer: Answer,
        around: Surroundings,
        now: Instant,
        random: u64,
    ) -> bool {
        let probe = self.probe.take_if(|probe| probe.number == number);
        let is_timed = probe.as_ref().is_some_and(|probe| probe.is_timed);
        match answer {
            Answer::Serving(took) | Answer::Alive(took) => {
                if is_timed {
                    // Each new time has a weight of a quarter.
                    self.latency =
                        Some(self.latency.map_or(took, |before| (before * 3 + took) / 4));
                    self.response_time.record(took);
                } else {
                    // The time has included connecting, or the probe has timed out too soon.
                    self.response_time.record_upper_bound(took);
                }
                if probe.is_some() {
                    self.pass_probe(around, now);
                }
                return is_timed;
            }
            _ if probe.is_none() => {}
            Answer::Bad(reason) => self.fail(reason, false, now, random),
            // The deadline of the call is later than the timeout of the probe, so this process was suspended.
            Answer::Missing => self.next_probe = now,
        }
        false
    }

    /// Records the counts of calls, and returns whether one was answered.
    fn count(&mut self, calls: Counts, reading: &Reading) -> bool {
        let before = mem::replace(&mut self.calls, calls);
        if reading.was_suspended || calls.begun == before.begun && calls.waiting() == 0 {
            self.silent_since = None;
        } else {
            let since = if before.waiting() > 0 {
                reading.active_before
            } else {
                reading.active
            };
            self.silent_since.get_or_insert(since);
        }
        calls.answered != before.answered
    }

    /// Records a sign of life.
    fn answered(&mut self, may_return: bool, now: Instant) {
        (self.last_heard, self.silent_since) = (Some(now), None);
        if self.is_away() {
            if !may_return {
                return;
            }
            // A server that has recovered begins anew.
            (self.returned_at, self.ejection) = (Some(now), Ejection::default());
        }
        self.state = State::Up;
    }

    /// Starts a probe if one is due, and returns its number.
    fn start_probe(&mut self, reading: &Reading, min_timeout: Duration) -> Option<u64> {
        let is_quiet = self
            .silent_since
            .is_some_and(|since| reading.active - since >= self.timings.silence);
        let is_due =
            self.is_unknown() || self.is_up() && is_quiet || self.next_probe <= reading.now;
        if self.probe.is_some() || !is_due {
            return None;
        }
        let is_timed = self.is_up();
        let timeout = if is_timed {
            self.probe_timeout()
        } else {
            self.timings.probe_timeout
        };
        self.probes_sent += 1;
        self.last_probe = Some(reading.now);
        self.probe = Some(Probe {
            number: self.probes_sent,
            sent_at: reading.now,
            sent_active: reading.active,
            timeout: timeout.max(min_timeout),
            is_timed,
        });
        Some(self.probes_sent)
    }

    fn expire_probe(&mut self, reading: &Reading, random: u64) {
        let Some(probe) = &mut self.probe else {
            return;
        };
        if reading.was_suspended {
            (probe.sent_at, probe.sent_active) = (reading.now, reading.active);
        }
        let timeout = probe.timeout;
        if reading.was_late || reading.active - probe.sent_active < timeout {
            return;
        }
        let is_heard = self.last_heard >= Some(probe.sent_at);
        (self.probe, self.silent_since) = (None, None);
        if is_heard {
            // Other calls are answered. The destination is slow, but not away.
            self.next_probe = after(reading.now, self.timings.probe_interval);
        } else {
            let reason = Status::unavailable(format!("it has not answered for {timeout:?}"));
            self.fail(reason, true, reading.now, random);
        }
    }

    fn pass_probe(&mut self, around: Surroundings, now: Instant) {
        let timings = self.timings;
        let mut is_proved = false;
        if let State::Away(away) = &mut self.state {
            away.good_probes += 1;
            is_proved = away.good_probes >= timings.good_probes && away.until <= now;
        }
        self.answered(is_proved || !around.has_alternative, now);
        let pause = if self.is_away() {
            timings.probe_interval
        } else if !self.response_time.is_measured()
            && timings.min_probe_timeout != timings.probe_timeout
        {
            // The timeout follows the response time, which must be known before the destination goes silent.
            Duration::ZERO
        } else if around.probes_regularly {
            timings.probe_interval
        } else {
            timings.spare_interval
        };
        self.next_probe = after(now, pause);
    }

    fn fail(&mut self, reason: Status, is_silent: bool, now: Instant, random: u64) {
        (self.probe, self.next_probe) = (None, after(now, self.timings.probe_interval));
        if let State::Away(away) = &mut self.state {
            (away.good_probes, away.reason) = (0, reason);
            away.is_silent |= is_silent;
            return;
        }
        let was_stable = self
            .returned_at
            .is_none_or(|since| now.saturating_duration_since(since) >= self.timings.stable_after);
        self.failures = if was_stable { 1 } else { self.failures + 1 };
        let until = after(now, self.timings.cool_down.delay(self.failures, random));
        self.state = State::Away(Away {
            until,
            good_probes: 0,
            is_silent,
            reason,
        });
    }

    fn sleep(&mut self) {
        (self.last_call, self.silent_since) = (None, None);
        self.clock.stop();
        if self.is_up() && self.timings.forgets_when_idle {
            self.state = State::Unknown;
        }
    }
}
