//! Chart of the results, with one panel per question and one bar per stack.

use std::path::Path;

use blixard_bench::{
    chart::{self, BLUE, Bar, GREY, ORANGE},
    median,
};

use crate::{
    Outcome,
    report::{Figures, Report},
    sample::Sample,
};

/// Panel of the chart.
struct Panel {
    title: &'static str,
    work: &'static str,
    figure: fn(&Figures<'_>) -> Option<f64>,
    decimals: usize,
}

const PANELS: [Panel; 6] = [
    Panel {
        title: "64-byte calls, 256 in flight: thousand calls per second (more is better)",
        work: "unary-256",
        figure: |it| rate(it, 1e3),
        decimals: 0,
    },
    Panel {
        title: "64-byte calls, 256 in flight: CPU time per call in µs (less is better)",
        work: "unary-256",
        figure: |it| Some(median(it.each(Sample::cpu_us))),
        decimals: 1,
    },
    Panel {
        title: "64-byte calls, one at a time: median latency in µs (less is better)",
        work: "unary-1",
        figure: |it| it.median_of(|sample| sample.p50_us),
        decimals: 0,
    },
    Panel {
        title: "Small calls beside 10 MiB calls: p99 latency in µs (less is better)",
        work: "small-beside-huge",
        figure: |it| it.median_of(|sample| sample.p99_us),
        decimals: 0,
    },
    Panel {
        title: "1 MiB uploads, 8 in flight: MiB per second (more is better)",
        work: "upload",
        figure: |it| rate(it, 1.0),
        decimals: 0,
    },
    Panel {
        title: "Stream of 64-byte items: million items per second (more is better)",
        work: "items",
        figure: |it| rate(it, 1e6),
        decimals: 2,
    },
];

/// Stacks in the chart, with their labels. The other stacks appear only in the tables.
const LABELS: [(&str, &str); 10] = [
    ("ours-iroh", "blixard-rpc over iroh (encrypted)"),
    ("ours-grpc-tls", "blixard-rpc over gRPC with TLS"),
    ("ours-grpc", "blixard-rpc over gRPC, unencrypted"),
    ("irpc", "irpc over iroh (encrypted)"),
    ("tonic-tls", "tonic over gRPC with TLS"),
    ("tonic", "tonic over gRPC, unencrypted"),
    ("tarpc", "tarpc over TCP, unencrypted"),
    ("iroh-inline", "no RPC: iroh, one shared stream"),
    ("iroh-streams", "no RPC: iroh, one stream per call"),
    ("tls", "no RPC: TCP with TLS"),
];

/// Draws the panels with the results in the report.
pub(crate) fn plot(report: &Report, file: &Path) -> Outcome<()> {
    let works = report.works();
    let charted = PANELS.map(|panel| panel.work);
    if !works.iter().any(|it| charted.contains(&it.work)) {
        return Err("the results contain none of the workloads of the picture; run `peers all` without --only".into());
    }
    let panels = PANELS.iter().filter_map(|panel| {
        let did = works.iter().find(|it| it.work == panel.work)?;
        let bars = LABELS.iter().filter_map(|(stack, label)| {
            let mut measured = did.stacks.iter().filter(|it| !it.samples.is_empty());
            let value = (panel.figure)(measured.find(|it| it.stack == *stack)?)?;
            Some(Bar {
                label: (*label).to_owned(),
                value,
                written: format!("{value:.0$}", panel.decimals),
                colour: match label {
                    it if it.starts_with("blixard-rpc") => ORANGE,
                    it if it.starts_with("no RPC") => GREY,
                    _ => BLUE,
                },
            })
        });
        Some((panel.title, bars.collect()))
    });
    chart::draw(&panels.collect::<Vec<_>>(), file)
}

fn rate(figures: &Figures<'_>, unit: f64) -> Option<f64> {
    Some(median(figures.each(Sample::rate)) / unit)
}
