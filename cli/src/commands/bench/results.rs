//! [`Results`]: latencies and errors.

use std::{collections::BTreeMap, time::Duration};

use blixard_rpc::{Code, Result};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::output::table;

#[derive(Clone, Debug)]
pub(super) struct Results {
    /// Microseconds of the successful calls. Errors are often much faster, and would hide slow calls.
    latencies: Histogram<u64>,
    /// Number of calls and the first message for each code.
    errors: BTreeMap<Code, (u64, String)>,
}

impl Default for Results {
    fn default() -> Self {
        Self {
            latencies: Histogram::new(3).expect("three significant digits are supported"),
            errors: BTreeMap::new(),
        }
    }
}

impl Results {
    pub(super) fn record(&mut self, latency: Duration, result: Result<()>) {
        match result {
            // The histogram grows, so no value is out of range.
            Ok(()) => _ = self.latencies.record(latency.as_micros() as u64),
            Err(status) => {
                self.errors
                    .entry(status.code())
                    .or_insert_with(|| (0, status.message().to_owned()))
                    .0 += 1
            }
        }
    }

    /// Returns the numbers of all calls and of the failed calls.
    pub(super) fn counts(&self) -> (u64, u64) {
        let failed: u64 = self.errors.values().map(|(count, _)| count).sum();
        (self.latencies.len() + failed, failed)
    }

    pub(super) fn json(&self, time: Duration) -> Value {
        let (calls, failed) = self.counts();
        let errors = self.errors.iter().map(|(code, (count, message))| {
            (
                code.name(),
                json!({ "calls": count, "first_message": message }),
            )
        });
        json!({
            "calls": calls,
            "failed": failed,
            "seconds": time.as_secs_f64(),
            "calls_per_second": calls as f64 / time.as_secs_f64(),
            "latency_ms": self.percentiles().collect::<Value>(),
            "histogram": self.buckets().map(|(ms, calls)| json!({ "up_to_ms": ms, "calls": calls })).collect::<Value>(),
            "errors": errors.collect::<Value>(),
        })
    }

    pub(super) fn lines(&self, time: Duration) -> Vec<String> {
        let ((calls, failed), seconds) = (self.counts(), time.as_secs_f64());
        let mut lines = vec![format!(
            "{calls} calls in {seconds:.2} s, {:.0} calls/s, {failed} failed",
            calls as f64 / seconds
        )];
        if let Some(most) = self.buckets().map(|(_, calls)| calls).max() {
            lines.extend(["", "Latency of successful calls"].map(String::from));
            lines.extend(
                self.percentiles()
                    .map(|(name, ms)| format!("  {name:<5} {ms:>10.3} ms")),
            );
            lines.extend(["", "Histogram"].map(String::from));
            let bar = |calls: u64| "#".repeat((calls * BAR_WIDTH).div_ceil(most) as usize);
            lines
                .extend(self.buckets().map(|(ms, calls)| {
                    format!("  up to {ms:>10.3} ms {calls:>9}  {}", bar(calls))
                }));
        }
        if failed > 0 {
            lines.extend(["", "Errors"].map(String::from));
            lines.extend(table(self.errors.iter().map(|(code, (count, message))| {
                [format!("  {code}"), count.to_string(), message.clone()]
            })));
        }
        lines
    }

    fn percentiles(&self) -> impl Iterator<Item = (&'static str, f64)> {
        [
            ("min", 0.0),
            ("p50", 0.5),
            ("p90", 0.9),
            ("p99", 0.99),
            ("p99.9", 0.999),
            ("max", 1.0),
        ]
        .into_iter()
        .filter(|_| !self.latencies.is_empty())
        .map(|(name, quantile)| {
            (
                name,
                self.latencies.value_at_quantile(quantile) as f64 / 1000.0,
            )
        })
    }

    /// Returns the upper bound in milliseconds and the number of calls of each bucket. Each bucket is twice as wide as the previous one.
    fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let buckets = self.latencies.iter_log(1, 2.0);
        buckets
            .map(|it| {
                (
                    (it.value_iterated_to() + 1) as f64 / 1000.0,
                    it.count_since_last_iteration(),
                )
            })
            .skip_while(|(_, calls)| *calls == 0)
    }
}

const BAR_WIDTH: u64 = 40;
