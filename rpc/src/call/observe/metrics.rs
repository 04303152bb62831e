//! [`Metrics`]: counters of calls and their output as Prometheus text. The layer [`Measure`](crate::middleware::Measure) records the calls.

use std::{
    fmt::{self, Display},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{Family, conflicts::schema_conflicts_total, names, oneway_dropped_total};
use crate::{
    message::{Code, MethodDescriptor},
    platform::Registry,
};

/// Counters of calls. Clones share the same counters.
///
/// The number of series is limited by the number of existing methods: calls to all other methods are counted under the method name
/// `unknown`.
#[derive(Clone, Default)]
pub struct Metrics(Arc<Registry<(Side, &'static str), Arc<MethodMetrics>>>);

/// The side of a call that is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Side {
    /// Calls that this process makes.
    Client,
    /// Calls that this process answers.
    Server,
}

impl Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Client => "client",
            Self::Server => "server",
        })
    }
}

/// The labels of a series: side, service name and method name.
type Key = (Side, &'static str, &'static str);

impl Metrics {
    /// Content type of the output of [`render`](Self::render).
    pub const CONTENT_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    /// Creates a set of counters that are all zero.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the counters of a method. `None` selects the counters of unknown methods.
    pub(crate) fn of(
        &self,
        side: Side,
        method: Option<&'static MethodDescriptor>,
    ) -> Arc<MethodMetrics> {
        // The key is the path, so that two versions of a service in one process share their series.
        Arc::clone(self.0.of((side, method.map_or("", |it| it.path))))
    }

    /// Returns all metrics in the [text format of Prometheus](https://prometheus.io/docs/instrumenting/exposition_formats/), version 0.0.4.
    #[must_use]
    pub fn render(&self) -> String {
        let mut out = String::new();
        write_all(&mut out, &self.sorted());
        out
    }

    fn sorted(&self) -> Vec<(Key, Arc<MethodMetrics>)> {
        let mut all = Vec::from_iter(self.0.iter().map(|((side, path), metrics)| {
            let parts = path.trim_start_matches('/').rsplit_once('/');
            let (service, method) = parts.unwrap_or((names::UNKNOWN, names::UNKNOWN));
            ((side, service, method), Arc::clone(metrics))
        }));
        all.sort_by_key(|(key, _)| *key);
        all
    }

    /// Returns the number of calls that have not ended, over all methods.
    #[must_use]
    pub fn calls_in_flight(&self) -> u64 {
        let counts = self
            .0
            .iter()
            .map(|(_, it)| it.in_flight.load(Ordering::Relaxed));
        u64::try_from(counts.sum::<i64>()).unwrap_or(0)
    }
}

/// A list with an object for each method. It has `side`, `service`, `method`, the `calls` that have ended by their code, `in_flight`,
/// `total_seconds`, `received_bytes` and `sent_bytes`.
impl serde::Serialize for Metrics {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        #[derive(serde::Serialize)]
        struct Method {
            side: String,
            service: &'static str,
            method: &'static str,
            calls: std::collections::BTreeMap<&'static str, u64>,
            in_flight: i64,
            total_seconds: f64,
            received_bytes: u64,
            sent_bytes: u64,
        }
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        out.collect_seq(self.sorted().iter().map(|((side, service, method), it)| {
            let calls = Code::ALL.map(|code| (code.name(), count(&it.ended[code as usize])));
            Method {
                side: side.to_string(),
                service,
                method,
                calls: calls.into_iter().filter(|(_, calls)| *calls > 0).collect(),
                in_flight: it.in_flight.load(Ordering::Relaxed),
                total_seconds: count(&it.duration_sum_us) as f64 / 1e6,
                received_bytes: count(&it.received_bytes),
                sent_bytes: count(&it.sent_bytes),
            }
        }))
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

/// Counters of one method on one side.
#[derive(Debug, Default)]
pub(crate) struct MethodMetrics {
    ended: [AtomicU64; Code::ALL.len()],
    in_flight: AtomicI64,
    /// Number of calls in each bucket of [`BUCKETS`]. The last element counts longer calls.
    durations: [AtomicU64; BUCKETS.len() + 1],
    duration_sum_us: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

impl MethodMetrics {
    pub(crate) fn begin(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self, code: Code, took: Duration) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.ended[code as usize].fetch_add(1, Ordering::Relaxed);
        let seconds = took.as_secs_f64();
        let bucket = BUCKETS.iter().take_while(|le| **le < seconds).count();
        self.durations[bucket].fetch_add(1, Ordering::Relaxed);
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.duration_sum_us.fetch_add(us, Ordering::Relaxed);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.received_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

fn write_all(out: &mut String, all: &[(Key, Arc<MethodMetrics>)]) {
    let mut calls = Family::counter(out, names::CALLS_TOTAL, "Calls that have ended.");
    for ((side, service, method), metrics) in all {
        for code in Code::ALL {
            let count = metrics.ended[code as usize].load(Ordering::Relaxed);
            // Codes that did not occur are omitted. `OK` is always written, because the calculation of a rate needs an initial zero.
            if count > 0 || code == Code::Ok {
                let [side, service, method] = labels(side, service, method);
                calls.put(&[side, service, method, ("code", &code.name())], count);
            }
        }
    }
    let mut in_flight = Family::gauge(out, names::CALLS_IN_FLIGHT, "Calls that have not ended.");
    for ((side, service, method), metrics) in all {
        let count = metrics.in_flight.load(Ordering::Relaxed);
        in_flight.put(&labels(side, service, method), count);
    }
    let mut durations = Family::histogram(
        out,
        names::CALL_DURATION_SECONDS,
        "How long calls took, streams until their end.",
    );
    for (key, metrics) in all {
        write_durations(&mut durations, key, metrics);
    }
    for (name, help, count) in BYTE_COUNTS {
        let mut bytes = Family::counter(out, name, help);
        for ((side, service, method), metrics) in all {
            let count = count(metrics).load(Ordering::Relaxed);
            bytes.put(&labels(side, service, method), count);
        }
    }
    let help = "Calls to this process whose client and server could misread each other's values.";
    Family::counter(out, names::SCHEMA_CONFLICTS_TOTAL, help).put(&[], schema_conflicts_total());
    let help = "One-way calls of this process that were dropped before they were queued.";
    Family::counter(out, names::ONEWAY_DROPPED_TOTAL, help).put(&[], oneway_dropped_total());
}

fn write_durations(
    durations: &mut Family<'_>,
    (side, service, method): &Key,
    metrics: &MethodMetrics,
) {
    let [side, service, method] = labels(side, service, method);
    let mut count = 0;
    let ends = BUCKETS.iter().map(f64::to_string).chain(["+Inf".into()]);
    for (bucket, le) in metrics.durations.iter().zip(ends) {
        // In the text format, each bucket includes all shorter calls.
        count += bucket.load(Ordering::Relaxed);
        durations.put_part("_bucket", &[side, service, method, ("le", &le)], count);
    }
    let sum_us = metrics.duration_sum_us.load(Ordering::Relaxed);
    let sum = format_args!("{}.{:06}", sum_us / 1_000_000, sum_us % 1_000_000);
    durations.put_part("_sum", &[side, service, method], sum);
    durations.put_part("_count", &[side, service, method], count);
}

fn labels<'a>(
    side: &'a Side,
    service: &'a &'static str,
    method: &'a &'static str,
) -> [(&'static str, &'a dyn Display); 3] {
    [("side", side), ("service", service), ("method", method)]
}

type Count = fn(&MethodMetrics) -> &AtomicU64;

const BYTE_COUNTS: [(&str, &str, Count); 2] = [
    (
        names::RECEIVED_BYTES_TOTAL,
        "Bytes of the messages that came in.",
        |metrics| &metrics.received_bytes,
    ),
    (
        names::SENT_BYTES_TOTAL,
        "Bytes of the messages that went out.",
        |metrics| &metrics.sent_bytes,
    ),
];

/// Upper bounds of the buckets, in seconds.
const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_follows_the_text_format() {
        let metrics = Metrics::new();
        let method = metrics.of(Side::Server, None);
        for (code, ms) in [(Code::Ok, 1), (Code::Ok, 3), (Code::NotFound, 20_000)] {
            method.begin();
            method.end(code, Duration::from_millis(ms));
        }
        method.begin();
        method.received(7);
        method.sent(11);
        let text = metrics.render();
        let labels = "side=\"server\",service=\"unknown\",method=\"unknown\"";
        for line in [
            "# TYPE blixard_rpc_calls_total counter".to_owned(),
            format!("blixard_rpc_calls_total{{{labels},code=\"OK\"}} 2"),
            format!("blixard_rpc_calls_total{{{labels},code=\"NOT_FOUND\"}} 1"),
            format!("blixard_rpc_calls_in_flight{{{labels}}} 1"),
            "# TYPE blixard_rpc_call_duration_seconds histogram".to_owned(),
            format!("blixard_rpc_call_duration_seconds_bucket{{{labels},le=\"0.0005\"}} 0"),
            format!("blixard_rpc_call_duration_seconds_bucket{{{labels},le=\"0.001\"}} 1"),
            format!("blixard_rpc_call_duration_seconds_bucket{{{labels},le=\"10\"}} 2"),
            format!("blixard_rpc_call_duration_seconds_bucket{{{labels},le=\"+Inf\"}} 3"),
            format!("blixard_rpc_call_duration_seconds_sum{{{labels}}} 20.004000"),
            format!("blixard_rpc_call_duration_seconds_count{{{labels}}} 3"),
            format!("blixard_rpc_received_bytes_total{{{labels}}} 7"),
            format!("blixard_rpc_sent_bytes_total{{{labels}}} 11"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        assert!(text.ends_with('\n'));
    }

    #[test]
    fn unknown_methods_share_one_series() {
        let metrics = Metrics::new();
        let (a, b) = (
            metrics.of(Side::Server, None),
            metrics.of(Side::Server, None),
        );
        assert!(Arc::ptr_eq(&a, &b));
    }
}
