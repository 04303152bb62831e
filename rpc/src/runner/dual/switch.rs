//! [`Switch`]: selects the side that calls use, and requests the probes that this needs. The switch is a pure state machine: the time, the
//! counts of calls and random numbers are passed as arguments, and the caller sends the probes. The module `side` contains the state of a
//! single side.

use std::time::Duration;

use super::{
    choice::Choice,
    clock::{ActiveClock, Reading},
    config::DualConfig,
    counts::{Counts, Standing},
    side::{Side, State},
};
use crate::{
    platform::Instant,
    runner::{Prefer, Transport},
    status::Status,
};

/// State of both sides, and the selection between them.
#[derive(Debug)]
pub(super) struct Switch {
    config: DualConfig,
    sides: [Side; 2],
    choice: Choice,
    /// Number of times that a side has returned. The result of a call that began in an earlier epoch is outdated.
    epoch: u64,
    clock: ActiveClock,
    last_call: Instant,
    awake: bool,
    events: Vec<Event>,
}

/// Event that the caller should log.
#[derive(Debug)]
pub(super) enum Event {
    Away(Transport, Status),
    Back(Transport),
    Faster(Transport),
}

/// Actions that the caller must perform now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Actions {
    /// Number of the probe to send to each side.
    pub(super) probe: [Option<u64>; 2],
    /// Sides whose waiting calls should continue over the other side, if they may.
    pub(super) give_up: [bool; 2],
    /// Time of the next call of [`Switch::tick`], unless something happens before.
    pub(super) next: Option<Instant>,
}

impl Switch {
    pub(super) fn new(config: DualConfig, now: Instant) -> Self {
        Self {
            config,
            sides: [Side::new(now), Side::new(now)],
            choice: Choice::default(),
            epoch: 0,
            clock: ActiveClock::default(),
            last_call: now,
            awake: false,
            events: Vec::new(),
        }
    }

    /// Returns the side for calls with this preference, or `None` if the caller should wait until a side has answered. Always returns a
    /// side if `has_waited` is set.
    pub(super) fn route(&self, prefer: Prefer, has_waited: bool) -> Option<Transport> {
        let first = match prefer {
            Prefer::Iroh => Transport::Iroh,
            Prefer::Grpc => Transport::Grpc,
            // Neither side is preferred until one has answered.
            Prefer::Adaptive => match self.choice.side() {
                Some(chosen) => chosen,
                None if has_waited || self.sides.iter().all(Side::is_away) => Transport::Iroh,
                None => return None,
            },
        };
        let other = first.other();
        match (self.side(first).state(), self.side(other).state()) {
            (State::Up, _) => Some(first),
            (State::Away(_), State::Up) => Some(other),
            // Without an alternative, the preferred side is tried.
            (State::Away(_), State::Away(_)) => Some(first),
            (State::Away(_), State::Unknown) => has_waited.then_some(other),
            (State::Unknown, State::Up) => has_waited.then_some(other),
            (State::Unknown, _) => has_waited.then_some(first),
        }
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) const fn is_up(&self, transport: Transport) -> bool {
        self.side(transport).is_up()
    }

    pub(super) const fn is_away(&self, transport: Transport) -> bool {
        self.side(transport).is_away()
    }

    pub(super) fn standing(&self, transport: Transport) -> Standing {
        self.side(transport).standing()
    }

    pub(super) const fn latency(&self, transport: Transport) -> Option<Duration> {
        self.side(transport).latency()
    }

    pub(super) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Resumes probing, because a call needs a route or because there was another event.
    pub(super) fn wake(&mut self, now: Instant) {
        if !self.awake {
            self.awake = true;
            self.last_call = now;
            self.clock.stop();
            for side in &mut self.sides {
                side.wake(now);
            }
        }
    }

    /// Records that a side rejected a call that began in this epoch. Returns whether this changed the state.
    pub(super) fn refused(
        &mut self,
        transport: Transport,
        reason: &Status,
        epoch: u64,
        now: Instant,
        random: u64,
    ) -> bool {
        let is_news = epoch >= self.epoch && !self.side(transport).is_away();
        if is_news {
            self.go_away(transport, reason.clone(), false, now, random);
        }
        is_news
    }

    /// Records that a side lost an accepted call, or answered as if it had. The side is probed soon.
    pub(super) fn suspect(&mut self, transport: Transport, now: Instant) {
        let config = self.config;
        self.side_mut(transport).suspect(&config, now);
    }

    /// Evaluates the clock and the counts of calls, and returns the actions to perform.
    pub(super) fn tick(&mut self, counts: [Counts; 2], now: Instant, random: u64) -> Actions {
        let reading = self.clock.read(&self.config, now);
        let mut begun = false;
        for transport in Transport::ALL {
            begun |= self.count(transport, counts[transport.index()], &reading);
        }
        if begun {
            self.wake(now);
            self.last_call = now;
        }
        if !self.awake {
            return Actions::default();
        }
        let mut actions = Actions {
            next: Some(now + self.config.tick()),
            ..Actions::default()
        };
        let waiting = counts.iter().any(|counts| counts.waiting() > 0);
        if !waiting && now.saturating_duration_since(self.last_call) >= self.config.idle_after {
            self.sleep();
            // One more tick, because a call may have begun in the meantime.
            return actions;
        }
        for transport in Transport::ALL {
            self.expire_probe(transport, &reading, random);
        }
        let config = self.config;
        // The faster side shows how far away the server is. Distance is no fault of a side.
        let usual = self
            .sides
            .iter()
            .filter_map(|it| it.response_time().usual());
        let min_timeout = usual.min().unwrap_or_default() * 2;
        for transport in Transport::ALL {
            let side = self.side_mut(transport);
            actions.probe[transport.index()] = side.start_probe(&config, &reading, min_timeout);
            // The next tick must not be later than the timeout of a probe.
            let expires = side
                .probe_expires_in(&reading)
                .and_then(|left| now.checked_add(left.max(MIN_TICK_DELAY)));
            actions.next = actions.next.into_iter().chain(expires).min();
            actions.give_up[transport.index()] = counts[transport.index()].waiting() > 0
                && self.side(transport).is_silent()
                && self.is_up(transport.other());
        }
        actions
    }

    /// Records the result of a probe: its response time, or the reason why the side should not be used. `compare` is set if any service
    /// uses the adaptive preference.
    pub(super) fn finish_probe(
        &mut self,
        transport: Transport,
        number: u64,
        result: Result<Duration, Status>,
        compare: bool,
        now: Instant,
        random: u64,
    ) {
        let took = result.as_ref().ok().copied();
        let Some(timed) = self.side_mut(transport).finish_probe(number, took) else {
            return;
        };
        match result {
            Ok(_) => {
                self.good_probe(transport, compare, now);
                if timed && compare {
                    self.compare(transport);
                }
            }
            Err(reason) => self.bad_probe(transport, reason, false, now, random),
        }
    }

    /// Records that a probe ended without a result.
    pub(super) fn abandon_probe(&mut self, transport: Transport, number: u64, now: Instant) {
        self.side_mut(transport).abandon_probe(number, now);
    }

    /// Records the counts of calls on one side. Returns whether a call has begun.
    fn count(&mut self, transport: Transport, counts: Counts, reading: &Reading) -> bool {
        let has_alternative = self.is_up(transport.other());
        let side = self.side_mut(transport);
        let progress = side.count(counts, reading);
        if progress.answered {
            match side.state() {
                State::Up => {}
                State::Unknown => self.come_up(transport, reading.now),
                // A side that is away must pass the probes first, unless there is no alternative.
                State::Away(_) if has_alternative => {}
                State::Away(_) => self.come_back(transport, reading.now),
            }
        }
        progress.begun
    }

    /// Ends a probe that has timed out.
    fn expire_probe(&mut self, transport: Transport, reading: &Reading, random: u64) {
        let config = self.config;
        if let Some(time) = self.side_mut(transport).expire_probe(&config, reading) {
            let reason = Status::unavailable(format!("{transport} has not answered for {time:?}"));
            self.bad_probe(transport, reason, true, reading.now, random);
        }
    }

    fn good_probe(&mut self, transport: Transport, compare: bool, now: Instant) {
        let config = self.config;
        let has_alternative = self.is_up(transport.other());
        let side = self.side_mut(transport);
        let is_proved = side.record_good_probe(&config, now);
        match side.state() {
            State::Unknown => self.come_up(transport, now),
            State::Away(_) if is_proved || !has_alternative => self.come_back(transport, now),
            State::Up | State::Away(_) => {}
        }
        let side = self.side_mut(transport);
        if side.is_up() {
            side.schedule_probe(&config, compare, now);
        }
    }

    fn bad_probe(
        &mut self,
        transport: Transport,
        why: Status,
        no_answer: bool,
        now: Instant,
        random: u64,
    ) {
        let config = self.config;
        let side = self.side_mut(transport);
        if !side.record_bad_probe(&config, &why, no_answer, now) {
            self.go_away(transport, why, no_answer, now, random);
        }
    }

    fn go_away(
        &mut self,
        transport: Transport,
        reason: Status,
        silent: bool,
        now: Instant,
        random: u64,
    ) {
        let config = self.config;
        let side = self.side_mut(transport);
        side.go_away(&config, reason.clone(), silent, now, random);
        if self.choice.side() == Some(transport) && self.is_up(transport.other()) {
            self.choice.choose(transport.other());
        }
        self.events.push(Event::Away(transport, reason));
    }

    fn come_up(&mut self, transport: Transport, now: Instant) {
        self.side_mut(transport).come_up(now);
        self.choose_better(transport);
    }

    fn come_back(&mut self, transport: Transport, now: Instant) {
        self.side_mut(transport).come_back(now);
        self.epoch += 1;
        self.events.push(Event::Back(transport));
        self.choose_better(transport);
    }

    /// Selects a side that is up, if the selected side is away.
    fn choose_better(&mut self, up: Transport) {
        let chosen = self.choice.side();
        if chosen.is_none_or(|chosen| self.side(chosen).is_away()) {
            self.choice.choose(up);
        }
    }

    /// Updates the adaptive choice after a measurement.
    fn compare(&mut self, timed: Transport) {
        let Some(chosen) = self.choice.side() else {
            return;
        };
        let (Some(now), Some(then)) = (self.latency(chosen), self.latency(chosen.other())) else {
            return;
        };
        if timed == chosen || !self.is_up(timed) {
            return;
        }
        if self.choice.compare(&self.config, timed, now, then) {
            self.events.push(Event::Faster(timed));
        }
    }

    /// Stops probing. The state of both sides becomes unknown.
    fn sleep(&mut self) {
        self.awake = false;
        self.clock.stop();
        for side in &mut self.sides {
            side.sleep();
        }
    }

    pub(super) const fn side(&self, transport: Transport) -> &Side {
        &self.sides[transport.index()]
    }

    const fn side_mut(&mut self, transport: Transport) -> &mut Side {
        &mut self.sides[transport.index()]
    }
}

/// Minimum time until the next tick. It prevents a series of ticks when a tick comes slightly too early.
const MIN_TICK_DELAY: Duration = Duration::from_millis(5);
