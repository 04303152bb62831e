//! `peers calls`, the main benchmark: each end is a process of its own.

use std::{env, process::Command};

use blixard_bench::{
    Options,
    chart::{self, BLUE, Bar, GREY, ORANGE},
    median,
};

use crate::{
    Outcome, apart,
    compare::{self, Candidate},
    growth,
    one::{RIVALS, STACKS},
    sample::Sample,
    work::{Kind, WORKS, Work},
};

/// Prints the results of the selected workloads. A run of all workloads also draws the chart.
pub(crate) fn run(args: &[String]) -> Outcome<()> {
    let works = || WORKS.iter().filter(|it| it.is_main());
    let parts: Vec<_> = works().map(|it| it.name).chain(["codecs"]).collect();
    let options = Options::parse(args, &parts, &["--rounds N"])?;
    let rounds = options.value("--rounds")?.map_or(5, std::num::NonZero::get);
    let mut panels = Vec::new();
    for work in works().filter(|it| options.wants(it.name)) {
        if matches!(work.kind, Kind::H2load { .. })
            && Command::new("h2load").arg("--version").output().is_err()
        {
            println!(
                "skipped: {}, because h2load is missing (on Debian: nghttp2-client)",
                work.name
            );
            continue;
        }
        let candidates = candidates(work);
        let rounds = compare::run(work, &candidates, rounds, 1)?;
        if CHARTED.contains(&work.name) {
            panels.push(panel(work, &candidates, &rounds));
        }
    }
    if options.wants("codecs") {
        growth::codecs()?;
    }
    if parts.iter().all(|it| options.wants(it)) {
        let (titles, bars): (Vec<_>, Vec<_>) = panels.into_iter().unzip();
        let file = env::current_exe()?.with_extension("svg");
        chart::draw(
            &Vec::from_iter(titles.iter().map(String::as_str).zip(bars)),
            &file,
        )?;
        println!("The chart is {}", file.display());
    }
    Ok(())
}

fn candidates(work: &Work) -> Vec<Candidate<'static>> {
    let candidate = |label: &&'static str| {
        if RIVALS.contains(label) && !apart::rival(label).exists() {
            println!("skipped: {label}, because benches/rivals/build has not run");
            return None;
        }
        let stack = STACKS.iter().find(|it| it.name == *label)?;
        Some(Candidate {
            label,
            program: None,
            stack,
            work: None,
        })
    };
    let inline = candidate(&"served-iroh")
        .filter(|_| work.name == "echo-64")
        .map(|it| Candidate {
            label: "served-iroh, inline",
            work: Some("inline-64"),
            ..it
        });
    work.stacks
        .iter()
        .filter_map(candidate)
        .chain(inline)
        .collect()
}

fn panel(work: &Work, candidates: &[Candidate<'_>], rounds: &[Vec<Sample>]) -> (String, Vec<Bar>) {
    let (unit, figure): (_, fn(&Sample) -> f64) = match work.kind {
        Kind::H2load { .. } => ("1,000 calls per CPU second", |it| it.cpu_rate() / 1e3),
        Kind::Upload { .. } => ("MiB/s", Sample::rate),
        _ => ("1,000 calls/s", |it| it.rate() / 1e3),
    };
    let shown = candidates
        .iter()
        .enumerate()
        .filter(|(_, it)| it.label != "ours-iroh" && it.work.is_none());
    let bars = shown.map(|(at, candidate)| {
        let value = median(rounds.iter().map(|it| figure(&it[at])));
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
