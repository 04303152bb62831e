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

use std::{env, ops::Range, panic::catch_unwind, process::Command};

use blixard_rpc::testing::simulate;

#[test]
fn generated_scenarios_keep_the_invariants() {
    let (seeds, mut failed) = (seeds(), Vec::new());
    for seed in seeds.clone() {
        match catch_unwind(|| simulate(seed, scenario::run)) {
            Ok((timeline, violations)) => {
                if seeds.end - seeds.start == 1 || failed.is_empty() && !violations.is_empty() {
                    println!("{timeline}");
                }
                failed.extend(violations.iter().map(|it| format!("seed {seed}: {it}")));
            }
            Err(_) => failed.push(format!("seed {seed}: panicked")),
        }
        if failed.len() as u64 > (seeds.end - seeds.start) / 100 {
            break;
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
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
