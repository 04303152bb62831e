//! Drives a switch with scripts. Each line contains an event and its expected outcome.

use std::time::Duration;

use tokio::time::Instant;

use super::super::{config::DualConfig, switch::Switch};
use crate::{
    call::connection::{Answer, Counts},
    message::Status,
    platform::Backoff,
    setup::migration::{mode::Transport, strategy::Prefer},
};

pub(super) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Ticks are 50 ms apart. The random number selects the longest cool-downs: 1 s, 2 s, 4 s.
fn config() -> DualConfig {
    DualConfig {
        cool_down: Backoff {
            first: millis(1000),
            longest: millis(4000),
        },
        ..DualConfig::default()
    }
}

pub(super) struct Driver {
    prefer: Prefer,
    pub(super) start: Instant,
    pub(super) switch: Switch,
    counts: [Counts; 2],
    ticked: u64,
    /// Time of the next tick.
    pub(super) next: u64,
}

impl Driver {
    pub(super) fn new(prefer: Prefer) -> Self {
        let start = Instant::now();
        Self {
            prefer,
            start,
            switch: Switch::new(config(), start),
            counts: Default::default(),
            ticked: 0,
            next: 0,
        }
    }

    /// Runs a script. Each line contains the time in milliseconds, an event, and the expected outcome. The outcome of a tick consists of
    /// the actions to perform, and that of any other event is the route. The event `ticks` performs all ticks since the last one; only the
    /// last tick may request actions.
    pub(super) fn check(&mut self, script: &str) {
        for line in script
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (event, expected) = line.split_once(" => ").unwrap();
            assert_eq!(self.step(event), expected, "{line}");
        }
    }

    pub(super) fn step(&mut self, event: &str) -> String {
        let words: Vec<&str> = event.split(' ').collect();
        let now = self.start + millis(words[0].parse().unwrap());
        let transport = || Transport::from_name(words[2]).unwrap();
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let compare = self.prefer == Prefer::Adaptive;
        match words[1] {
            "wake" => self.switch.wake(now),
            "call" => self.counts[transport().index()].begun += 1,
            "answer" => self.counts[transport().index()].answered += 1,
            "lose" => {
                self.counts[transport().index()].unanswered += 1;
                self.switch.suspect(transport(), now);
            }
            "refuse" => {
                self.counts[transport().index()].unanswered += 1;
                let (reason, epoch) = (Status::unavailable("refused"), self.switch.epoch());
                self.switch
                    .refused(transport(), &reason, epoch, now, u64::MAX);
            }
            "refuse-old" => {
                let (reason, epoch) = (Status::unavailable("refused"), self.switch.epoch() - 1);
                self.switch
                    .refused(transport(), &reason, epoch, now, u64::MAX);
            }
            "good" => {
                let result = Answer::Serving(millis(number(4)));
                self.switch
                    .finish_probe(transport(), number(3), result, compare, now, u64::MAX);
            }
            "bad" => {
                let result = Answer::Bad(Status::unavailable("bad"));
                self.switch
                    .finish_probe(transport(), number(3), result, compare, now, u64::MAX);
            }
            "over" => self.switch.finish_probe(
                transport(),
                number(3),
                Answer::Missing,
                compare,
                now,
                u64::MAX,
            ),
            "tick" => return self.tick(number(0)),
            "ticks" => {
                while self.ticked + 50 < number(0) {
                    let at = self.ticked + 50;
                    assert_eq!(self.tick(at), "nothing", "{at}");
                }
                return self.tick(number(0));
            }
            other => panic!("{other}"),
        }
        match self.switch.route(self.prefer, false) {
            Some(transport) => transport.name().to_owned(),
            None => "wait".to_owned(),
        }
    }

    fn tick(&mut self, at: u64) -> String {
        self.ticked = at;
        let now = self.start + millis(at);
        let (mut parts, mut next) = (Vec::new(), None);
        for transport in Transport::ALL {
            let tick = self.switch.tick(transport, self.counts, now, u64::MAX);
            next = next.into_iter().chain(tick.next).min();
            if let Some(number) = tick.probe {
                parts.push(format!("ask {} {number}", transport.name()));
            }
            if self.switch.is_given_up(transport) && self.counts[transport.index()].waiting() > 0 {
                parts.push(format!("give up {}", transport.name()));
            }
        }
        self.next = next.map_or(u64::MAX, |next| (next - self.start).as_millis() as u64);
        if next.is_none() {
            parts.push("sleep".to_owned());
        }
        if parts.is_empty() {
            return "nothing".to_owned();
        }
        parts.join(", ")
    }

    /// Makes and answers a call in each tick between `from` and `to`, and answers all probes. Returns the probes.
    pub(super) fn busy(&mut self, transport: &str, from: u64, to: u64) -> Vec<String> {
        let mut asked = Vec::new();
        for at in (from..to).step_by(50) {
            self.step(&format!("{at} call {transport}"));
            self.step(&format!("{at} answer {transport}"));
            let actions = self.step(&format!("{at} tick"));
            for question in questions(&actions) {
                self.step(&format!("{at} good {question} 1"));
                asked.push(format!("{at} {question}"));
            }
        }
        asked
    }
}

/// Returns the probes that a tick requests.
pub(super) fn questions(actions: &str) -> Vec<&str> {
    assert!(
        actions == "nothing" || actions.starts_with("ask "),
        "it is {actions}"
    );
    let parts = actions.split(", ");
    parts.filter_map(|part| part.strip_prefix("ask ")).collect()
}

pub(super) fn check(prefer: Prefer, script: &str) {
    Driver::new(prefer).check(script);
}

/// Creates a driver whose sides are both up and answer within a millisecond.
pub(super) fn running(prefer: Prefer) -> Driver {
    let mut driver = Driver::new(prefer);
    driver.check(
        "0 wake => wait
         0 tick => ask iroh 1, ask grpc 1
         5 good iroh 1 5 => iroh
         5 good grpc 1 5 => iroh
         5 tick => ask iroh 2, ask grpc 2
         6 good iroh 2 1 => iroh
         6 good grpc 2 1 => iroh",
    );
    driver
}
