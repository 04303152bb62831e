//! [`Switch`]: selects the side that calls use, from the [`Health`] of both. It has no I/O, and does not read the clock.

use super::{choice::Choice, config::DualConfig, counts::SideState};
use crate::{
    call::connection::{Answer, Counts, Health, Surroundings, Tick},
    message::Status,
    platform::Instant,
    setup::migration::{mode::Transport, strategy::Prefer},
};

#[derive(Debug)]
pub(super) struct Switch {
    config: DualConfig,
    sides: [Health; 2],
    choice: Choice,
    /// Number of times that a side has returned. The result of a call that began in an earlier epoch is outdated.
    epoch: u64,
    events: Vec<Event>,
}

/// Event that the caller should log.
#[derive(Debug)]
pub(super) enum Event {
    Away(Transport, Status),
    Back(Transport),
    Faster(Transport),
}

impl Switch {
    pub(super) fn new(config: DualConfig, now: Instant) -> Self {
        Self {
            config,
            sides: [(); 2].map(|()| Health::new(config.timings(), now)),
            choice: Choice::default(),
            epoch: 0,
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
                None if has_waited || self.sides.iter().all(Health::is_away) => Transport::Iroh,
                None => return None,
            },
        };
        let (preferred, other) = (self.side(first), self.side(first.other()));
        if preferred.is_up() || preferred.is_away() && other.is_away() {
            // Without an alternative, the preferred side is tried.
            Some(first)
        } else if preferred.is_away() {
            (other.is_up() || has_waited).then_some(first.other())
        } else {
            has_waited.then_some(if other.is_up() { first.other() } else { first })
        }
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) const fn side(&self, transport: Transport) -> &Health {
        &self.sides[transport.index()]
    }

    pub(super) fn standing(&self, transport: Transport) -> SideState {
        let side = self.side(transport);
        match side.why_away() {
            Some(reason) => SideState::Away(reason.clone()),
            None if side.is_up() => SideState::Up,
            None => SideState::Unknown,
        }
    }

    /// Returns whether the calls that wait for a side should continue over the other one, if they may.
    pub(super) const fn is_given_up(&self, transport: Transport) -> bool {
        self.side(transport).is_silent() && self.side(transport.other()).is_up()
    }

    pub(super) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Resumes probing, because a call needs a route.
    pub(super) fn wake(&mut self, now: Instant) {
        for side in &mut self.sides {
            side.wake(now);
        }
    }

    /// Records that a side has refused a call that began in this epoch. Returns whether this has changed the state.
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
            self.update(transport, |side, _| {
                side.refused(reason.clone(), now, random)
            });
        }
        is_news
    }

    /// Records that a side has lost an accepted call, or has answered as if it had.
    pub(super) fn suspect(&mut self, transport: Transport, now: Instant) {
        self.sides[transport.index()].suspect(now);
    }

    /// Makes a tick of one side, with the counts of both.
    pub(super) fn tick(
        &mut self,
        transport: Transport,
        counts: [Counts; 2],
        now: Instant,
        random: u64,
    ) -> Tick {
        let [iroh, grpc] = counts;
        let calls = Counts {
            begun: iroh.begun + grpc.begun,
            answered: iroh.answered + grpc.answered,
            unanswered: iroh.unanswered + grpc.unanswered,
        };
        self.update(transport, |side, around| {
            side.tick(
                counts[transport.index()],
                Surroundings { calls, ..around },
                now,
                random,
            )
        })
    }

    /// Records the result of a probe. `compares` is set if any service has the adaptive preference.
    pub(super) fn finish_probe(
        &mut self,
        transport: Transport,
        number: u64,
        answer: Answer,
        compares: bool,
        now: Instant,
        random: u64,
    ) {
        let is_measured = self.update(transport, |side, around| {
            side.finish_probe(
                number,
                answer,
                Surroundings {
                    probes_regularly: compares,
                    ..around
                },
                now,
                random,
            )
        });
        if is_measured && compares {
            self.compare(transport);
        }
    }

    /// Changes the health of a side, and follows it with the choice and the epoch.
    fn update<T>(
        &mut self,
        transport: Transport,
        change: impl FnOnce(&mut Health, Surroundings) -> T,
    ) -> T {
        let around = Surroundings {
            has_alternative: self.side(transport.other()).is_up(),
            distance: self
                .sides
                .iter()
                .filter_map(Health::distance)
                .min()
                .unwrap_or_default(),
            ..Surroundings::default()
        };
        let side = &mut self.sides[transport.index()];
        let was_away = side.is_away();
        let value = change(side, around);
        match (was_away, side.why_away()) {
            (false, Some(reason)) => self.events.push(Event::Away(transport, reason.clone())),
            (true, None) => {
                self.epoch += 1;
                self.events.push(Event::Back(transport));
            }
            _ => {}
        }
        if self
            .choice
            .side()
            .is_none_or(|chosen| self.side(chosen).is_away())
            && let Some(up) = Transport::ALL
                .into_iter()
                .find(|side| self.side(*side).is_up())
        {
            self.choice.choose(up);
        }
        value
    }

    /// Updates the adaptive choice after a measurement.
    fn compare(&mut self, measured: Transport) {
        let (side, chosen) = (self.side(measured), self.side(measured.other()));
        if self.choice.side() == Some(measured.other())
            && side.is_up()
            && let (Some(now), Some(then)) = (chosen.latency(), side.latency())
            && self.choice.compare(&self.config, measured, now, then)
        {
            self.events.push(Event::Faster(measured));
        }
    }
}
