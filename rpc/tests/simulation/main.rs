//! Generated scenarios in the deterministic simulation. `docs/CONNECTIONS.md` lists the invariants.
//!
//! The default seeds run each trial four times, and `tests/extended` runs 2500 more. `SEEDS=0..100000` selects other seeds,
//! and `SEEDS=7` prints the timeline of one. `KEEP_GOING=20` stops only after 20 failures.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    unnameable_types,
    reason = "these are tests"
)]

mod bursts;
mod caller;
mod calls;
mod causes;
mod crowd;
mod fleet;
mod gateway;
mod guard;
mod hooks;
mod hosts;
mod ledger;
mod network;
mod nodes;
mod parallel;
mod plan;
mod policy;
mod rules;
mod scenario;
mod script;
mod service;
mod settings;
mod silence;
mod stranger;
mod trials;
mod versions;
mod workloads;

use std::{
    env,
    iter::repeat_n,
    ops::Range,
    panic::catch_unwind,
    process::Command,
    sync::atomic::{AtomicU64, Ordering},
};

use blixard_rpc::testing::simulate;

/// Each test runs a sixteenth of the seeds, so that the seeds use all cores.
mod generated_scenarios_keep_the_invariants {
    macro_rules! parts {
        ($($name:ident)*) => {
            const NAMES: &[&str] = &[$(stringify!($name)),*];
            $(#[test]
            fn $name() {
                let part = NAMES.iter().position(|it| *it == stringify!($name));
                super::check_seeds(part.unwrap(), NAMES.len());
            })*
        };
    }

    parts!(a b c d e f g h i j k l m n o p);
}

#[test]
fn a_seed_has_one_history_in_every_process() {
    // This trial closes several connections at once, in the order of a hash map.
    let small_pool = repeat_n(trials::seed_of("small_pool"), 4);
    for seed in seeds().step_by(101).chain(small_pool) {
        let mut other = Command::new(env::current_exe().unwrap());
        other
            .args(["generated_scenarios", "--nocapture"])
            .env("SEEDS", seed.to_string());
        let there = String::from_utf8(other.output().unwrap().stdout).unwrap();
        let (here, _) = run(seed);
        assert!(
            there.contains(&here),
            "seed {seed} differs at {:?}",
            here.lines().find(|it| !there.contains(it))
        );
    }
}

/// Runs one of `parts` equal parts of the seeds. All parts stop after a failure.
fn check_seeds(part: usize, parts: usize) {
    static FAILURES: AtomicU64 = AtomicU64::new(0);
    let (seeds, mut failed) = (seeds(), Vec::new());
    let count = seeds.end - seeds.start;
    let tolerated = env::var("KEEP_GOING").map_or(0, |it| it.parse().unwrap());
    for seed in seeds.filter(|it| (it / trials::ROUND) as usize % parts == part) {
        if FAILURES.load(Ordering::Relaxed) > tolerated {
            break;
        }
        let (timeline, violations) = catch_unwind(|| run(seed)).unwrap_or_else(|panic| {
            (
                String::new(),
                vec![
                    panic
                        .downcast()
                        .map_or_else(|_| "panicked".to_owned(), |it| *it),
                ],
            )
        });
        let earlier = FAILURES.fetch_add(violations.len() as u64, Ordering::Relaxed);
        if count == 1 || earlier == 0 && !violations.is_empty() {
            println!("{timeline}");
        }
        failed.extend(violations.iter().map(|it| format!("seed {seed}: {it}")));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Returns the timeline and the violations of a seed.
fn run(seed: u64) -> (String, Vec<String>) {
    simulate(seed, async |sim| {
        let ledger = match trials::run(seed, &sim).await {
            Some(ledger) => ledger,
            None => Box::pin(scenario::run(sim)).await,
        };
        let violations = ledger.facts().violations.clone();
        Ok((ledger.timeline(), violations))
    })
}

fn seeds() -> Range<u64> {
    parse_seeds(&env::var("SEEDS").unwrap_or_else(|_| "0..200".to_owned()))
}

fn parse_seeds(text: &str) -> Range<u64> {
    let number = |it: &str| {
        it.parse()
            .expect("a seed is a number, or a range such as 0..100")
    };
    match text.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(text)..number(text) + 1,
    }
}
