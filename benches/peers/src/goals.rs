//! Performance targets of blixard-rpc, and whether a run reaches them.

use std::fmt::Write as _;

use crate::{
    one::PAIRED,
    report::{Did, OURS, Report, median, spread},
    sample::Sample,
};

/// Performance target.
struct Goal {
    about: &'static str,
    value: Value,
    bound: Bound,
}

#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// Value that is compared with a target.
#[derive(Clone, Copy)]
enum Value {
    /// Result of the first stack divided by the result of the second stack for the same workload.
    Ratio(&'static str, [&'static str; 2], Figure),
    /// Result of a single stack.
    Own(&'static str, &'static str, Figure),
}

#[derive(Clone, Copy)]
enum Figure {
    Rate,
    Cpu,
    P50,
    P99,
    Idle,
    Allocations,
}

#[rustfmt::skip]
const GOALS: &[Goal] = &[
    beside("64 in flight, calls/s compared with raw frames", "unary-64", INLINE, Figure::Rate, at_least(0.9)),
    beside("64 in flight, CPU per call compared with raw frames", "unary-64", INLINE, Figure::Cpu, at_most(1.25)),
    beside("256 in flight, calls/s compared with raw frames", "unary-256", INLINE, Figure::Rate, at_least(0.9)),
    beside("256 in flight, CPU per call compared with raw frames", "unary-256", INLINE, Figure::Cpu, at_most(1.25)),
    beside("64 in flight, calls/s compared with irpc", "unary-64", "irpc", Figure::Rate, at_least(5.1)),
    beside("64 in flight, CPU per call compared with irpc", "unary-64", "irpc", Figure::Cpu, at_most(0.25)),
    beside("256 in flight, calls/s compared with irpc", "unary-256", "irpc", Figure::Rate, at_least(9.1)),
    beside("256 in flight, CPU per call compared with irpc", "unary-256", "irpc", Figure::Cpu, at_most(0.125)),
    beside("64 in flight, calls/s compared with tonic over TLS", "unary-64", TONIC, Figure::Rate, at_least(11.0)),
    beside("64 in flight, CPU per call compared with tonic over TLS", "unary-64", TONIC, Figure::Cpu, at_most(0.2)),
    beside("256 in flight, calls/s compared with tonic over TLS", "unary-256", TONIC, Figure::Rate, at_least(20.0)),
    beside("256 in flight, CPU per call compared with tonic over TLS", "unary-256", TONIC, Figure::Cpu, at_most(0.1)),
    beside("256 in flight, calls/s compared with tarpc over plain TCP", "unary-256", "tarpc", Figure::Rate, at_least(2.4)),
    beside("64 in flight, calls/s compared with tarpc over plain TCP", "unary-64", "tarpc", Figure::Rate, at_least(1.9)),
    beside("1 in flight, p50 compared with raw iroh with one stream per call", "unary-1", STREAMS, Figure::P50, at_most(0.79)),
    beside("1 in flight, p50 compared with irpc", "unary-1", "irpc", Figure::P50, at_most(1.0)),
    beside("1 in flight, p50 compared with tonic over TLS", "unary-1", TONIC, Figure::P50, at_most(1.0)),
    beside("1 MiB uploads, MiB/s compared with raw iroh", "upload", STREAMS, Figure::Rate, at_least(0.97)),
    beside("1 MiB uploads, CPU per MiB compared with raw iroh", "upload", STREAMS, Figure::Cpu, at_most(1.05)),
    beside("1 MiB downloads, MiB/s compared with raw iroh", "download", STREAMS, Figure::Rate, at_least(0.97)),
    beside("1 MiB downloads, CPU per MiB compared with raw iroh", "download", STREAMS, Figure::Cpu, at_most(1.05)),
    beside("server streaming, items/s compared with raw iroh", "items", STREAMS, Figure::Rate, at_least(0.95)),
    beside("server streaming, items/s compared with raw iroh with owned items", "items", "iroh-owned", Figure::Rate, at_least(0.95)),
    beside("server streaming, items/s compared with irpc", "items", "irpc", Figure::Rate, at_least(1.5)),
    beside("client streaming, items/s compared with raw iroh", "collect", STREAMS, Figure::Rate, at_least(0.95)),
    beside("client streaming, items/s compared with raw iroh with owned items", "collect", "iroh-owned", Figure::Rate, at_least(0.95)),
    beside("client streaming, items/s compared with irpc", "collect", "irpc", Figure::Rate, at_least(1.5)),
    goal("p99 of small calls during 10 MiB calls in us", Value::Own("small-beside-huge", OURS, Figure::P99), at_most(3000.0)),
    beside("p99 of small calls during 10 MiB calls, compared with tonic over TLS",
        "small-beside-huge", TONIC, Figure::P99, at_most(1.0)),
    beside("1 % loss, 20 ms: p99 of small calls compared with tonic over TLS",
        "link-small-alone", TONIC, Figure::P99, at_most(1.0)),
    beside("1 % loss, 20 ms: p99 of small calls with 64 in flight, compared with tonic over TLS",
        "link-unary-64", TONIC, Figure::P99, at_most(1.0)),
    beside("memory of an idle connection compared with raw iroh", "idle", STREAMS, Figure::Idle, at_most(1.1)),
    goal("in memory, CPU per call in us", Value::Own("unary-1", "ours-memory", Figure::Cpu), at_most(1.0)),
    goal("in memory, allocations per call", Value::Own("unary-1", "ours-memory", Figure::Allocations), at_most(4.0)),
    beside("10 connections, calls/s compared with raw frames", "connections-10", INLINE, Figure::Rate, at_least(0.9)),
    beside("100 connections, calls/s compared with raw frames", "connections-100", INLINE, Figure::Rate, at_least(0.9)),
    beside("CPU per call, 1 service in the router compared with 100", "unary-64", "ours-iroh-100", Figure::Cpu, at_least(0.9)),
    goal("gRPC, 64 in flight, calls/s compared with tonic", Value::Ratio("unary-64", GRPC, Figure::Rate), at_least(3.0)),
    goal("gRPC, 64 in flight, CPU per call compared with tonic", Value::Ratio("unary-64", GRPC, Figure::Cpu), at_most(0.4)),
    goal("gRPC, 256 in flight, calls/s compared with tonic", Value::Ratio("unary-256", GRPC, Figure::Rate), at_least(3.0)),
    goal("gRPC, 256 in flight, CPU per call compared with tonic", Value::Ratio("unary-256", GRPC, Figure::Cpu), at_most(0.4)),
    goal("gRPC with TLS, 64 in flight, calls/s compared with tonic", Value::Ratio("unary-64", GRPC_TLS, Figure::Rate), at_least(3.0)),
    goal("gRPC with TLS, 64 in flight, CPU per call compared with tonic", Value::Ratio("unary-64", GRPC_TLS, Figure::Cpu), at_most(0.4)),
    goal("gRPC with TLS, 256 in flight, calls/s compared with tonic", Value::Ratio("unary-256", GRPC_TLS, Figure::Rate), at_least(3.0)),
    goal("gRPC with TLS, 256 in flight, CPU per call compared with tonic", Value::Ratio("unary-256", GRPC_TLS, Figure::Cpu), at_most(0.4)),
    goal("gRPC, 1 in flight, p50 compared with tonic", Value::Ratio("unary-1", GRPC, Figure::P50), at_most(0.64)),
    goal("gRPC, 1 MiB uploads compared with tonic", Value::Ratio("upload", GRPC, Figure::Rate), at_least(1.1)),
    goal("gRPC, 1 MiB downloads compared with tonic", Value::Ratio("download", GRPC, Figure::Rate), at_least(1.1)),
    goal("gRPC, server streaming compared with tonic", Value::Ratio("items", GRPC, Figure::Rate), at_least(1.0)),
    goal("gRPC, client streaming compared with tonic", Value::Ratio("collect", GRPC, Figure::Rate), at_least(1.0)),
    goal("gRPC, p99 of small calls during 10 MiB calls in us", Value::Own("small-beside-huge", GRPC[0], Figure::P99), at_most(3000.0)),
    goal("gRPC with TLS, p99 of small calls during 10 MiB calls in us",
        Value::Own("small-beside-huge", GRPC_TLS[0], Figure::P99), at_most(3000.0)),
    goal("gRPC, 8 in flight, calls/s compared with tonic", Value::Ratio("connections-1", GRPC, Figure::Rate), at_least(1.0)),
];

const GRPC: [&str; 2] = ["ours-grpc", "tonic"];
const GRPC_TLS: [&str; 2] = ["ours-grpc-tls", TONIC];
const INLINE: &str = "iroh-inline";
const STREAMS: &str = "iroh-streams";
const TONIC: &str = "tonic-tls";

const fn goal(about: &'static str, value: Value, bound: Bound) -> Goal {
    Goal {
        about,
        value,
        bound,
    }
}

const fn beside(
    about: &'static str,
    work: &'static str,
    other: &'static str,
    figure: Figure,
    bound: Bound,
) -> Goal {
    goal(about, Value::Ratio(work, [OURS, other], figure), bound)
}

const fn at_least(bound: f64) -> Bound {
    Bound::AtLeast(bound)
}

const fn at_most(bound: f64) -> Bound {
    Bound::AtMost(bound)
}

/// Returns the table of the targets for which this run contains results.
pub(crate) fn table(report: &Report) -> String {
    let (works, mut out) = (report.works(), String::new());
    let pairs = [
        ("tonic-to-ours", "tonic"),
        ("ours-to-tonic", "tonic"),
        ("tonic-to-ours-tls", TONIC),
        ("ours-to-tonic-tls", TONIC),
    ]
    .into_iter()
    .flat_map(|(stack, stock)| {
        PAIRED.iter().map(move |work| {
            let value = Value::Ratio(work, [stack, stock], Figure::Rate);
            (
                format!("{stack}, {work}, rate compared with tonic"),
                value,
                at_least(1.0),
            )
        })
    });
    let goals = GOALS
        .iter()
        .map(|it| (it.about.to_owned(), it.value, it.bound));
    for (about, value, bound) in goals.chain(pairs) {
        let values = value.of(&works);
        if values.is_empty() {
            continue;
        }
        let value = median(values.iter().copied());
        let (sign, bound, reached) = match bound {
            Bound::AtLeast(bound) => ("at least", bound, value >= bound),
            Bound::AtMost(bound) => ("at most", bound, value <= bound),
        };
        let _ = writeln!(
            out,
            "  {about:<70}{value:>7.2} ±{:>3.0}%   {sign} {bound:<6}{}",
            spread(&values) * 100.0,
            if reached { "" } else { "missed" },
        );
    }
    if !out.is_empty() {
        out.insert_str(
            0,
            "\nTargets of blixard-rpc, over iroh unless stated otherwise:\n",
        );
    }
    out
}

impl Value {
    /// Returns one value per round, or none if results are missing.
    fn of(&self, works: &[Did<'_>]) -> Vec<f64> {
        let did = |work: &str| works.iter().find(|it| it.work == work);
        match *self {
            Self::Ratio(work, [stack, other], figure) => {
                did(work).map_or_else(Vec::new, |did| figure.ratios(did, stack, other))
            }
            Self::Own(work, stack, figure) => did(work).and_then(|did| did.by(stack)).map_or_else(
                Vec::new,
                |figures| match figure {
                    Figure::Allocations => figures.allocations.into_iter().collect(),
                    _ => figures
                        .samples
                        .iter()
                        .filter_map(|(_, it)| figure.of(it))
                        .collect(),
                },
            ),
        }
    }
}

impl Figure {
    fn of(self, sample: &Sample) -> Option<f64> {
        match self {
            Self::Rate => Some(sample.rate()),
            Self::Cpu => Some(sample.cpu_us()),
            Self::P50 => sample.p50_us,
            Self::P99 => sample.p99_us,
            Self::Idle => sample.idle_bytes,
            Self::Allocations => sample.allocations,
        }
    }

    /// Returns the ratio of two stacks in each round that contains both.
    fn ratios(self, did: &Did<'_>, stack: &str, other: &str) -> Vec<f64> {
        let (Some(ours), Some(its)) = (did.by(stack), did.by(other)) else {
            return Vec::new();
        };
        let ratio = |sample: &Sample, other: &Sample| Some(self.of(sample)? / self.of(other)?);
        ours.pairs(its).filter_map(|(a, b)| ratio(a, b)).collect()
    }
}
