//! Workloads, one file for each kind. They do not depend on the stack.
//!
//! [`WORKS`] lists those of `peers calls` and `peers all`, which call a [`Stack`]. The rows of
//! `peers width` have typed messages, and are in [`width`].

mod bulk;
mod echo;
mod h2load;
mod idle;
mod list;
mod mixed;
mod offered;
mod set_up;
mod stack;
mod streams;
pub(crate) mod width;

use std::time::Duration;

pub(crate) use self::{
    echo::Payload,
    list::WORKS,
    stack::{Client, Stack, sum_until},
};
use crate::{
    Outcome,
    driver::{Schedule, Turn},
};

/// Workload that can be selected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work {
    /// Name on the command line and in the results.
    pub name: &'static str,
    /// Description for users.
    pub about: &'static str,
    /// Unit that is counted.
    pub unit: &'static str,
    /// Factor for the duration of a long turn.
    pub times: u32,
    /// Whether the workload uses the simulated link.
    pub link: bool,
    /// Workers of each process, if client and server are separate processes.
    pub workers_apart: Option<usize>,
    /// Whether the server has authorization and metrics.
    pub layers: bool,
    /// Stacks, if the workload belongs to the main benchmark. The first is compared with the others.
    pub stacks: &'static [&'static str],
    /// Kind of the workload.
    pub kind: Kind,
}

/// Kind of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Echo calls with the given payload, number of connections and number of callers per connection.
    Echo {
        payload: Payload,
        connections: usize,
        callers: usize,
    },
    /// The same with h2load as the client. Only the CPU time of the server counts.
    H2load {
        payload: Payload,
        connections: usize,
        callers: usize,
    },
    /// Uploads of 1 MiB by several callers.
    Upload { callers: usize },
    /// Downloads of 1 MiB by several callers.
    Download { callers: usize },
    /// Stream of small items from the server to the client.
    Items,
    /// Stream of small items from the client to the server.
    Collect,
    /// Small items in both directions on one call.
    PingPong,
    /// Connection setup with a single call.
    SetUp,
    /// Heartbeats of the Raft transport beside a snapshot.
    Heartbeats,
    /// Idle connections.
    Idle,
    /// Small calls at a fixed rate, with optional concurrent transfers.
    Mixed(Beside),
    /// Measured calls at a fixed rate, and other calls on the same connection.
    Offered(offered::Rate, Option<offered::Rate>),
}

/// Concurrent transfers on the connection of the small calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beside {
    Nothing,
    /// Alternating uploads and downloads of 10 MiB: 50 MiB/s.
    Huge,
    /// Successive uploads of 1 MiB.
    Large,
}

impl Kind {
    /// Returns whether the workload needs streams.
    pub(crate) fn streams(self) -> bool {
        matches!(self, Self::Items | Self::Collect | Self::PingPong)
    }
}

impl Work {
    /// Returns the workload with this name.
    pub(crate) fn named(name: &str) -> Outcome<&'static Self> {
        let found = WORKS.iter().find(|work| work.name == name);
        found.ok_or_else(|| format!("unknown workload {name}; see `peers list`").into())
    }

    /// Returns the title of the table.
    pub(crate) fn title(&self) -> String {
        format!("{}: {}", self.name, self.about)
    }

    /// Returns the schedule that gives the most exact ratios, unless the workload needs a long turn.
    pub(crate) const fn short_turns(&self) -> Option<Schedule> {
        Some(match self.kind {
            _ if self.link => return None,
            Kind::Idle | Kind::Mixed(_) => return None,
            // Each turn of h2load opens its connections again.
            Kind::H2load { .. } => Schedule::warm(2, Duration::from_millis(600)),
            Kind::Heartbeats | Kind::Offered(..) => Schedule::warm(1, Duration::from_secs(2)),
            _ => Schedule::warm(6, Duration::from_millis(160)),
        })
    }

    /// Returns a schedule with one turn, which lasts a multiple of `time`.
    pub(crate) fn long_turn(&self, time: Duration) -> Schedule {
        let time = time * self.times;
        Schedule {
            // The memory of a warm-up would be reused for the idle connections.
            warm_up: (self.kind != Kind::Idle).then_some(time / 4),
            time,
            turns: 1,
        }
    }

    /// Returns whether the workload belongs to `peers calls` instead of `peers all`.
    pub(crate) const fn is_main(&self) -> bool {
        !self.stacks.is_empty()
    }

    pub(crate) const fn is_apart(&self) -> bool {
        self.workers_apart.is_some()
    }

    /// Returns whether the benchmark counts the allocations of this workload.
    pub(crate) fn is_counted(&self) -> bool {
        !self.link && !self.is_apart() && !matches!(self.kind, Kind::Idle | Kind::Mixed(_))
    }
}

/// Opens the connections that the workload needs.
pub(crate) async fn prepare<S: Stack>(stack: S, kind: Kind) -> Outcome<Turn> {
    match kind {
        Kind::Echo {
            payload,
            connections,
            callers,
        } => echo::prepare(stack, payload, connections, callers).await,
        Kind::H2load {
            payload,
            connections,
            callers,
        } => h2load::prepare(stack, payload, connections, callers).await,
        Kind::Upload { callers } => bulk::prepare(stack, bulk::Way::Up, callers).await,
        Kind::Download { callers } => bulk::prepare(stack, bulk::Way::Down, callers).await,
        Kind::Items | Kind::Collect | Kind::PingPong => streams::prepare(stack, kind).await,
        Kind::Heartbeats => Err("the stack is not a Raft transport".into()),
        Kind::Offered(measured, beside) => offered::prepare(stack, measured, beside).await,
        Kind::SetUp => Ok(set_up::prepare(stack)),
        Kind::Idle => Ok(idle::prepare(stack)),
        Kind::Mixed(beside) => mixed::prepare(stack, beside).await,
    }
}
