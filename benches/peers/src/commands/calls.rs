//! `peers calls`, the main benchmark: each end is a process of its own.

use std::{env, process::Command};

use blixard_bench::{
    Options,
    chart::{self, BLUE, Bar, GREY, ORANGE},
};

use super::{
    WORKERS, count, growth,
    one::{self, Candidate},
};
use crate::{
    Outcome,
    driver::{Sample, Series, table},
    stacks::{Entry, external},
    workloads::{Kind, WORKS, Work},
};

/// Prints the results of the selected workloads. A run of all workloads also draws the chart.
pub(super) fn run(args: &[&str]) -> Outcome<()> {
    let works = || WORKS.iter().filter(|work| work.is_main());
    let parts: Vec<_> = works().map(|work| work.name).chain(["codecs"]).collect();
    let options = Options::parse(args, &parts, &["--rounds N"])?;
    let rounds = count(&options, "--rounds", 5)?;
    let (mut titles, mut panels) = (Vec::new(), Vec::new());
    for work in works().filter(|work| options.wants(work.name)) {
        if matches!(work.kind, Kind::H2load { .. })
            && Command::new("h2load").arg("--version").output().is_err()
        {
            println!(
                "skipped: {}, because h2load is missing (on Debian: nghttp2-client)",
                work.name
            );
            continue;
        }
        let candidates = candidates(work)?;
        let schedule = work.short_turns().ok_or("the workload has no turns")?;
        let rows = one::measure(&candidates, schedule, rounds, WORKERS)
            .map_err(|error| format!("{} on {error}", work.name))?;
        table::print(&work.title(), work.unit, &rows);
        if CHARTED.contains(&work.name) {
            let (title, bars) = panel(work, &candidates, &rows);
            titles.push(title);
            panels.push(bars);
        }
    }
    if options.wants("codecs") {
        growth::codecs()?;
    }
    if parts.iter().all(|part| options.wants(part)) {
        let file = env::current_exe()?.with_extension("svg");
        let panels: Vec<_> = titles.iter().map(String::as_str).zip(panels).collect();
        chart::draw(&panels, &file)?;
        println!("The chart is {}", file.display());
    }
    Ok(())
}

fn candidates(work: &'static Work) -> Outcome<Vec<Candidate<'static>>> {
    let mut candidates = Vec::new();
    for name in work.stacks {
        if external::is_missing(name) {
            println!("skipped: {name}, because benches/rivals/build has not run");
        } else {
            candidates.push(Candidate::new(work, Entry::named(name)?)?);
        }
    }
    if work.name == "echo-64" {
        candidates.push(Candidate {
            label: "served-iroh, inline",
            ..Candidate::new(Work::named("inline-64")?, Entry::named("served-iroh")?)?
        });
    }
    Ok(candidates)
}

/// Returns the title and the bars of a workload in the chart.
fn panel(work: &Work, candidates: &[Candidate<'_>], rows: &[Series]) -> (String, Vec<Bar>) {
    let (unit, figure): (_, fn(&Sample) -> f64) = match work.kind {
        Kind::H2load { .. } => ("1,000 calls per CPU second", |sample| {
            sample.cpu_rate() / 1e3
        }),
        Kind::Upload { .. } => ("MiB/s", Sample::rate),
        _ => ("1,000 calls/s", |sample| sample.rate() / 1e3),
    };
    let shown = candidates.iter().zip(rows).filter(|(candidate, _)| {
        candidate.label != "ours-iroh" && candidate.work.name == work.name
    });
    let bars = shown.map(|(candidate, row)| {
        let value = row.estimate(figure).median;
        Bar {
            label: candidate.stack.about.to_owned(),
            value,
            written: format!("{value:.0$}", usize::from(value < 100.0)),
            colour: match candidate.label {
                "iroh-inline" | "bare-h2" | "pajamax" => GREY,
                label if label.starts_with("served") => ORANGE,
                _ => BLUE,
            },
        }
    });
    (format!("{} ({unit})", work.about), bars.collect())
}

const CHARTED: [&str; 6] = [
    "nested-layers",
    "nested-1",
    "echo-64",
    "large",
    "h2load-1x64",
    "h2load-nested",
];
