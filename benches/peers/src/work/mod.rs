//! Workloads, one file per kind. They do not depend on the stack.

mod bulk;
mod echo;
mod h2load;
mod idle;
mod mixed;
mod offered;
mod set_up;
mod streams;

use std::time::Duration;

use futures_util::future::BoxFuture;

pub(crate) use self::echo::Payload;
use crate::{Outcome, data::SMALL_BYTES, sample::Sample, stack::Stack};

/// Workload that can be selected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work {
    /// Name on the command line and in the results.
    pub name: &'static str,
    /// Description for users.
    pub about: &'static str,
    /// Unit that is counted.
    pub unit: &'static str,
    /// Factor for the default duration.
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

/// All workloads, in the order of the tables.
#[rustfmt::skip]
pub(crate) const WORKS: &[Work] = &[
    Work { layers: true, ..main(AUTHENTICATED, echo("nested-layers", "nested message, layers, 64 in flight", NESTED, 1, 64)) },
    main(TYPED, echo("nested-64", "nested message, 64 in flight", NESTED, 1, 64)),
    main(TYPED, echo("nested-1", "nested message, 1 in flight", NESTED, 1, 1)),
    main(&["served-iroh", "irpc"], echo("nested-serde", "nested message as a serde type, 64 in flight", Payload::Serde, 1, 64)),
    main(WITH_RAW, echo("echo-64", "64-byte echo, 64 in flight", SMALL, 1, 64)),
    Work { layers: true, ..apart(1, main(AUTHENTICATED, echo("one-core", "nested message, layers, 64 in flight, one worker", NESTED, 1, 64))) },
    apart(1, main(INLINE, echo("echo-1024", "inline echo, 1,024 in flight, one worker", Payload::Inline, 1, 1024))),
    main(INLINE, echo("inline-64", "inline echo, 64 in flight", Payload::Inline, 1, 64)),
    main(BUSY, echo("compute-20us", "handlers of 20 us, 64 in flight", Payload::Compute(20), 1, 64)),
    main(BUSY, echo("compute-200us", "handlers of 200 us, 64 in flight", Payload::Compute(200), 1, 64)),
    main(BUSY, echo("compute-5ms", "handlers of 5 ms, 8 in flight", Payload::Compute(5000), 1, 8)),
    main(BUSY, work("offered-20us", "5,000 handlers of 20 us a second", "calls", Kind::Offered((Payload::Compute(20), 5000), None))),
    main(BUSY, work("mix-200us", "echoes beside 2,000 handlers of 200 us a second", "calls", Kind::Offered((SMALL, 1000), Some((Payload::Compute(200), 2000))))),
    main(BUSY, work("mix-5ms", "echoes beside 100 handlers of 5 ms a second", "calls", Kind::Offered((SMALL, 1000), Some((Payload::Compute(5000), 100))))),
    main(AUTHENTICATED, work("large", "1 MiB upload, 8 in flight", "MiB", Kind::Upload { callers: 8 })),
    main(UNIX, echo("unix-64", "Unix socket, 64-byte echo, 64 in flight", SMALL, 1, 64)),
    main(UNIX, echo("unix-1", "Unix socket, 64-byte echo, 1 in flight", SMALL, 1, 1)),
    main(UNIX, echo("unix-nested", "Unix socket, nested message, 64 in flight", NESTED, 1, 64)),
    h2load("h2load-1x64", "h2load, echo, 1 x 64 in flight", SMALL, 1, 64),
    h2load("h2load-50x20", "h2load, echo, 50 x 20 in flight", SMALL, 50, 20),
    h2load("h2load-50x1", "h2load, echo, 50 x 1 in flight", SMALL, 50, 1),
    h2load("h2load-nested", "h2load, nested, 50 x 20 in flight, one worker", NESTED, 50, 20),
    main(&["raft-iroh", "raft-grpc"], work("heartbeats", "Raft heartbeats beside a snapshot", "MiB", Kind::Heartbeats)),
    echo("unary-1", "64-byte echo, 1 in flight", SMALL, 1, 1),
    echo("unary-4", "64-byte echo, 4 in flight", SMALL, 1, 4),
    UNARY_64,
    echo("unary-256", "64-byte echo, 256 in flight", SMALL, 1, 256),
    echo("unary-1024", "64-byte echo, 1024 in flight", SMALL, 1, 1024),
    echo("unary-4k", "4 KiB echo, 64 in flight", Payload::Bytes(4096), 1, 64),
    work("upload", "1 MiB upload, 8 in flight", "MiB", Kind::Upload { callers: 8 }),
    work("download", "1 MiB download, 8 in flight", "MiB", Kind::Download { callers: 8 }),
    work("items", "server streaming of 64-byte items", "items", Kind::Items),
    work("collect", "client streaming of 64-byte items", "items", Kind::Collect),
    work("ping-pong", "64-byte items to and fro on one stream", "turns", Kind::PingPong),
    echo("clients-16", "64-byte echo, 16 clients on one connection", SMALL, 1, 16),
    echo("connections-1", "64-byte echo, 1 connection, 8 in flight", SMALL, 1, 8),
    echo("connections-10", "64-byte echo, 10 connections, 8 in flight on each", SMALL, 10, 8),
    echo("connections-100", "64-byte echo, 100 connections, 8 in flight on each", SMALL, 100, 8),
    apart(1, echo("apart-1", "2 processes with 1 worker each: 64 in flight", SMALL, 1, 64)),
    apart(4, echo("apart-4", "2 processes with 4 workers each: 64 in flight", SMALL, 1, 64)),
    apart(4, echo("apart-4-connections", "the same with 10 connections, 8 in flight on each", SMALL, 10, 8)),
    work("set-up", "connect and call once", "connections", Kind::SetUp),
    work("idle", "1000 idle connections", "connections", Kind::Idle),
    SMALL_ALONE,
    Work {
        name: "small-beside-huge",
        about: "the same beside 10 MiB calls, 50 MiB/s",
        kind: Kind::Mixed(Beside::Huge),
        ..SMALL_ALONE
    },
    over_link("link-unary-64", "1 % loss, 20 ms: 64-byte echo, 64 in flight", UNARY_64),
    over_link(
        "link-upload",
        "1 % loss, 20 ms: 1 MiB upload, 1 in flight",
        work("", "", "MiB", Kind::Upload { callers: 1 }),
    ),
    over_link("link-small-alone", "1 % loss, 20 ms: 500 64-byte echoes a second", SMALL_ALONE),
    Work {
        kind: Kind::Mixed(Beside::Large),
        ..over_link("link-small-beside-large", "the same beside 1 MiB uploads, one after another", SMALL_ALONE)
    },
];

const SMALL: Payload = Payload::Bytes(SMALL_BYTES);
const NESTED: Payload = Payload::Nested;

const WITH_RAW: &[&str] = &[
    "served-iroh",
    "served-grpc-tls",
    "irpc",
    "irpc-tuned",
    "tonic-tls",
    "served-grpc",
    "tonic",
    "tarpc",
    "ours-iroh",
    "iroh-inline",
];
const INLINE: &[&str] = &["served-iroh", "ours-iroh", "iroh-inline"];
const UNIX: &[&str] = &["served-unix", "tonic-unix", "tarpc-unix"];
const BUSY: &[&str] = &["served-iroh", "served-grpc-tls", "tonic-tls"];
const TYPED: &[&str] = WITH_RAW.split_at(9).0;
const AUTHENTICATED: &[&str] = WITH_RAW.split_at(5).0;

const UNARY_64: Work = echo("unary-64", "64-byte echo, 64 in flight", SMALL, 1, 64);
const SMALL_ALONE: Work = Work {
    times: 5,
    ..work(
        "small-alone",
        "500 64-byte echoes a second",
        "calls",
        Kind::Mixed(Beside::Nothing),
    )
};

const fn echo(
    name: &'static str,
    about: &'static str,
    payload: Payload,
    connections: usize,
    callers: usize,
) -> Work {
    let kind = Kind::Echo {
        payload,
        connections,
        callers,
    };
    work(name, about, "calls", kind)
}

const fn work(name: &'static str, about: &'static str, unit: &'static str, kind: Kind) -> Work {
    Work {
        name,
        about,
        unit,
        times: 1,
        link: false,
        workers_apart: None,
        layers: false,
        stacks: &[],
        kind,
    }
}

const fn h2load(
    name: &'static str,
    about: &'static str,
    payload: Payload,
    connections: usize,
    callers: usize,
) -> Work {
    let kind = Kind::H2load {
        payload,
        connections,
        callers,
    };
    let work = work(name, about, "calls", kind);
    match payload {
        // The other programs have one worker.
        Payload::Nested => apart(
            1,
            main(
                &["served-grpc", "tonic", "ntex-grpc", "grpc-cpp", "pajamax"],
                work,
            ),
        ),
        _ => main(&["served-grpc", "tonic", "bare-h2"], work),
    }
}

/// Returns a workload of the main benchmark.
const fn main(stacks: &'static [&'static str], work: Work) -> Work {
    Work {
        stacks,
        ..apart(2, work)
    }
}

/// Returns the workload for two processes. It runs longer, because the CPU time of the server is less precise.
const fn apart(workers: usize, work: Work) -> Work {
    Work {
        times: 2,
        workers_apart: Some(workers),
        ..work
    }
}

/// Returns the workload for the simulated link. It runs longer, because a round trip takes 20 ms there.
const fn over_link(name: &'static str, about: &'static str, work: Work) -> Work {
    Work {
        name,
        about,
        times: 5,
        link: true,
        ..work
    }
}

/// Runs the workload for about this duration. The first call is the warm-up.
pub(crate) type Round = Box<dyn Fn(Duration) -> BoxFuture<'static, Outcome<Sample>> + Send + Sync>;

/// Opens the connections that the workload needs.
pub(crate) async fn prepare<S: Stack>(stack: S, kind: Kind) -> Outcome<Round> {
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
