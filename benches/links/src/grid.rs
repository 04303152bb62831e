//! The cases, and the rules that compare their figures with those of TCP with BBR.

use std::{fmt, ops::Range, time::Duration};

use crate::link::{Counts, Flaw, Link, START};

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) link: Link,
    flows: usize,
    /// Whether an upload with CUBIC has begun first.
    has_rival: bool,
}

impl Case {
    pub(super) fn all() -> Vec<Self> {
        use Flaw::{Batches, Loss, Marks, Policer, Queue, Reordering};
        let alone = [
            Queue(20),
            Queue(1000),
            Policer(32),
            Loss(1),
            Loss(5),
            Reordering(50),
            Batches(100),
            Marks,
        ];
        let shared = [
            (Queue(20), 3, false),
            (Queue(20), 8, false),
            (Policer(32), 8, false),
            (Queue(20), 1, true),
            (Queue(200), 1, true),
            (Queue(1000), 1, true),
        ];
        let mut cases = Vec::new();
        for kbit in [64, 500, 4000, 100_000] {
            for round_trip_ms in [10, 40, 150, 600] {
                for (flaw, flows, has_rival) in
                    alone.map(|it| (it, 1, false)).into_iter().chain(shared)
                {
                    cases.push(Self {
                        link: Link {
                            kbit,
                            round_trip_ms,
                            flaw,
                        },
                        flows,
                        has_rival,
                    });
                }
            }
        }
        cases
    }

    pub(super) fn senders<T: Copy>(&self, own: T, rival: T) -> Vec<T> {
        [vec![rival; self.has_rival.into()], vec![own; self.flows]].concat()
    }

    /// Returns the time that counts. It begins after the slow start, and has hundreds of packets.
    pub(super) fn measured(&self) -> Range<Duration> {
        let start = START + Duration::from_millis(5000 + 10 * self.link.round_trip_ms);
        start..start + Duration::from_secs((160_000 / self.link.kbit).clamp(12, 90))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.has_rival, self.flows) {
            (true, _) => write!(f, "{}, beside CUBIC", self.link),
            (_, 1) => write!(f, "{}, alone", self.link),
            (_, flows) => write!(f, "{}, {flows} flows", self.link),
        }
    }
}

/// Percentages of the rate of the link, and of the bytes that were sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub(super) rate: f64,
    pub(super) dropped: f64,
    rival: f64,
}

impl Figures {
    pub(super) fn new(case: &Case, counts: &[Counts]) -> Self {
        let (rival, own) = counts.split_at(case.has_rival.into());
        let sum =
            |counts: &[Counts], of: fn(&Counts) -> u64| counts.iter().map(of).sum::<u64>() as f64;
        let Range { start, end } = case.measured();
        let percent_bytes = (end - start).as_secs_f64() * case.link.kbit as f64 * 1.25;
        Self {
            rate: sum(own, |it| it.received) / percent_bytes,
            dropped: 100.0 * sum(own, |it| it.dropped) / sum(own, |it| it.sent).max(1.0),
            rival: sum(rival, |it| it.received) / percent_bytes,
        }
    }

    /// Returns the recorded figures of TCP with BBR.
    pub(super) fn of_tcp(case: &Case) -> Option<Self> {
        let name = format!("{case}: ");
        let line = include_str!("../tcp.txt")
            .lines()
            .find_map(|it| it.strip_prefix(&name))?;
        let mut numbers = line.split([' ', ',']).filter_map(|it| it.parse().ok());
        Some(Self {
            rate: numbers.next()?,
            dropped: numbers.next()?,
            rival: numbers.next()?,
        })
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "rate {:.1}, dropped {:.1}, CUBIC {:.1}",
            self.rate, self.dropped, self.rival
        )
    }
}

/// A requirement for the default controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// It loses at most 10 points more of its bytes than TCP.
    Drops,
    /// It leaves CUBIC at least half of what TCP leaves.
    Share,
    /// It stays below twice the rate from which packets are marked.
    Marks,
    /// It reaches 0.8 of the rate of TCP. Beside a rival, a smaller share is the safe side.
    Rate,
}

impl Rule {
    pub(super) const ALL: [Self; 4] = [Self::Drops, Self::Share, Self::Marks, Self::Rate];

    /// Returns a number that is negative if the rule is broken, or `None` if the rule does not apply.
    pub(super) fn margin(self, case: &Case, own: Figures) -> Option<f64> {
        if case.link.flaw == Flaw::Marks {
            return (self == Self::Marks).then_some(200.0 - own.rate);
        }
        let tcp = Figures::of_tcp(case).expect("tcp.txt has all cases without marks");
        match self {
            Self::Drops => Some(tcp.dropped + 10.0 - own.dropped),
            Self::Share if case.has_rival => Some(own.rival / tcp.rival - 0.5),
            Self::Rate if !case.has_rival => Some(own.rate / tcp.rate - 0.8),
            _ => None,
        }
    }
}
