//! Counts the calls on each side. [`DualStats`]: the statistics of a channel.

use std::{
    fmt,
    mem::DropGuard,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{
    call::{
        connection::Counts,
        observe::{Family, names},
    },
    message::Status,
    setup::migration::mode::Transport,
};

/// Counters of the calls on one side.
#[derive(Debug, Default)]
pub(super) struct SideCounts {
    begun: AtomicU64,
    answered: AtomicU64,
    unanswered: AtomicU64,
    moved: AtomicU64,
}

impl SideCounts {
    /// Counts a call that is sent over this side. The call waits until the returned value is dropped.
    /// The value says whether the call was answered.
    pub(super) fn begin(&self) -> DropGuard<bool, impl FnOnce(bool)> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        DropGuard::new(false, |is_answered| {
            let counter = if is_answered {
                &self.answered
            } else {
                &self.unanswered
            };
            counter.fetch_add(1, Ordering::Relaxed);
        })
    }

    /// Counts a call that continues over the other side.
    pub(super) fn moved(&self) {
        self.moved.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn moved_total(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    pub(super) fn now(&self) -> Counts {
        // `begun` is read last, so that every call that is counted as ended is also counted as begun.
        let answered = self.answered.load(Ordering::Relaxed);
        let unanswered = self.unanswered.load(Ordering::Relaxed);
        let begun = self.begun.load(Ordering::Relaxed);
        Counts {
            begun,
            answered,
            unanswered,
        }
    }
}

/// State of a side.
#[derive(Clone, Debug)]
pub enum SideState {
    /// The side was not probed recently.
    Unknown,
    /// The side answers.
    Up,
    /// The side does not answer, for this reason. Calls use the other side if that is up.
    Away(Status),
}

impl SideState {
    /// Returns whether the side answers.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        matches!(self, Self::Up)
    }
}

impl fmt::Display for SideState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::Up => f.write_str("up"),
            Self::Away(reason) => write!(f, "away: {}", reason.message()),
        }
    }
}

/// Statistics of one side of a [`DualChannel`](super::DualChannel).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SideStats {
    /// Total number of calls sent over this side.
    pub calls: u64,
    /// Number of calls that wait for their answer, or for its first message.
    pub waiting: u64,
    /// Total number of calls that continued over the other side.
    pub moved: u64,
    /// State of the side.
    pub standing: SideState,
    /// Smoothed response time of recent health checks. Measured regularly only with the [`Adaptive`](crate::runner::Prefer) preference.
    pub latency: Option<Duration>,
}

/// Statistics of a [`DualChannel`](super::DualChannel) and of its two sides.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DualStats {
    /// The side over iroh.
    pub iroh: SideStats,
    /// The side over gRPC.
    pub grpc: SideStats,
    /// Transport that calls use now, or `None` while it is being determined.
    pub route: Option<Transport>,
    /// Total number of changes of [`route`](Self::route).
    pub switches: u64,
}

impl DualStats {
    /// Returns the statistics of one side.
    #[must_use]
    pub const fn side(&self, transport: Transport) -> &SideStats {
        match transport {
            Transport::Iroh => &self.iroh,
            Transport::Grpc => &self.grpc,
        }
    }

    /// Formats the statistics in the [text format of Prometheus](https://prometheus.io/docs/instrumenting/exposition_formats/). The label
    /// `channel` distinguishes this channel from others. Append the result to the output of
    /// [`Metrics::render`](crate::observe::Metrics::render).
    #[must_use]
    pub fn render(&self, channel: &str) -> String {
        let mut out = String::new();
        for (name, kind, help, value) in SERIES {
            let mut family = kind(&mut out, name, help);
            for transport in Transport::ALL {
                if let Some(value) = value(self.side(transport)) {
                    let transport = transport.name();
                    family.put(&[("channel", &channel), ("transport", &transport)], value);
                }
            }
        }
        let help = "Changes of the transport that calls use.";
        let mut switches = Family::counter(&mut out, names::DUAL_SWITCHES_TOTAL, help);
        switches.put(&[("channel", &channel)], self.switches);
        out
    }
}

type Kind = for<'a> fn(&'a mut String, &'a str, &str) -> Family<'a>;

type Series = (
    &'static str,
    Kind,
    &'static str,
    fn(&SideStats) -> Option<f64>,
);

#[allow(clippy::cast_precision_loss, reason = "Prometheus counts in floats")]
const SERIES: [Series; 5] = [
    (
        names::DUAL_CALLS_TOTAL,
        Family::counter,
        "Calls that were sent over a transport.",
        |side| Some(side.calls as f64),
    ),
    (
        names::DUAL_WAITING,
        Family::gauge,
        "Calls that wait for an answer over a transport.",
        |side| Some(side.waiting as f64),
    ),
    (
        names::DUAL_MOVED_TOTAL,
        Family::counter,
        "Calls that continued over the other transport.",
        |side| Some(side.moved as f64),
    ),
    (
        names::DUAL_UP,
        Family::gauge,
        "Whether the peer answers over a transport; absent while it is not probed.",
        |side| match side.standing {
            SideState::Unknown => None,
            SideState::Up => Some(1.0),
            SideState::Away(_) => Some(0.0),
        },
    ),
    (
        names::DUAL_LATENCY_SECONDS,
        Family::gauge,
        "Smoothed response time of health checks over a transport.",
        |side| side.latency.map(|latency| latency.as_secs_f64()),
    ),
];
