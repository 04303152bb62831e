//! Generated scenarios in the deterministic simulation. `docs/CONNECTIONS.md` lists the invariants.
//!
//! `SEEDS=0..100000` selects other seeds, and `SEEDS=7` prints the timeline of one.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    unnameable_types,
    reason = "these are tests"
)]

mod calls;
mod fleet;
mod guard;
mod ledger;
mod network;
mod nodes;
mod policy;
mod rules;
mod scenario;
mod service;
mod silence;

use std::{
    env,
    ops::Range,
    panic::catch_unwind,
    process::Command,
    sync::atomic::{AtomicU64, Ordering},
};

use blixard_rpc::testing::simulate;

/// Each test runs every sixteenth seed, so that the seeds use all cores.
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
    for seed in seeds().step_by(25) {
        let mut other = Command::new(env::current_exe().unwrap());
        other
            .args(["generated_scenarios", "--nocapture"])
            .env("SEEDS", seed.to_string());
        let there = String::from_utf8(other.output().unwrap().stdout).unwrap();
        let (here, _) = simulate(seed, scenario::run);
        assert!(
            there.contains(&here),
            "seed {seed} differs at {:?}",
            here.lines().find(|it| !there.contains(it))
        );
    }
}

/// Runs one of `parts` equal parts of the seeds. All parts stop when more than 1 % of the seeds have failed.
fn check_seeds(part: usize, parts: usize) {
    static FAILURES: AtomicU64 = AtomicU64::new(0);
    let (seeds, mut failed) = (seeds(), Vec::new());
    let count = seeds.end - seeds.start;
    for seed in seeds.skip(part).step_by(parts) {
        if FAILURES.load(Ordering::Relaxed) > count / 100 {
            break;
        }
        let (timeline, violations) = catch_unwind(|| simulate(seed, scenario::run))
            .unwrap_or_else(|_| (String::new(), vec!["panicked".to_owned()]));
        let earlier = FAILURES.fetch_add(violations.len() as u64, Ordering::Relaxed);
        if count == 1 || earlier == 0 && !violations.is_empty() {
            println!("{timeline}");
        }
        failed.extend(violations.iter().map(|it| format!("seed {seed}: {it}")));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn seeds() -> Range<u64> {
    let text = env::var("SEEDS").unwrap_or_else(|_| "0..800".to_owned());
    let number = |it: &str| {
        it.parse()
            .expect("SEEDS is a number, or a range such as 0..100")
    };
    match text.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(&text)..number(&text) + 1,
    }
}
