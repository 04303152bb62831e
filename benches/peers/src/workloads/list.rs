//! The workloads of `peers calls` and `peers all`.

use super::{Beside, Kind, Payload, Work};
use crate::messages::data::SMALL_BYTES;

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

/// Returns the workload for two processes.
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
