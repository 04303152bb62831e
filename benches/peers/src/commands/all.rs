//! `peers all`: the workloads outside the main benchmark, on all stacks that support them.

use std::{env, path::PathBuf, process::Command, time::Duration};

use blixard_bench::Options;

use super::{
    TIME, WORKERS, count, growth,
    one::{self, Candidate},
    time,
};
use crate::{
    Outcome,
    driver::{lab, table},
    stacks::{Entry, STACKS},
    workloads::{Kind, WORKS, Work},
};

pub(super) fn run(args: &[&str]) -> Outcome<()> {
    let works = || WORKS.iter().filter(|work| !work.is_main());
    let stacks = |work| STACKS.iter().filter(move |stack| stack.does(work));
    let part = |work: &Work, stack: &Entry| format!("{} {}", work.name, stack.name);
    let parts: Vec<_> = works()
        .flat_map(|work| stacks(work).map(move |stack| part(work, stack)))
        .chain(["growth".to_owned()])
        .collect();
    let own = ["--rounds N", "--time MS", "--workers N", "--quick"];
    let options = Options::parse(args, &parts, &own)?;
    if options.has("--list") {
        return Ok(());
    }
    let plan = Plan::new(&options)?;
    let mut failed = Vec::new();
    for work in works() {
        let selected: Vec<_> = stacks(work)
            .filter(|stack| options.wants(&part(work, stack)))
            .collect();
        if selected.is_empty() {
            continue;
        }
        if let Some(reason) = work.link.then(lab::missing).flatten() {
            println!("skipped: {}, because there is {reason}", work.name);
        } else if let Err(error) = plan.measure(work, &selected) {
            println!("failed: {} on {error}", work.name);
            failed.push(work.name);
        }
    }
    if options.wants("growth") && !options.has("--quick") {
        growth::run()?;
    }
    if !failed.is_empty() {
        return Err(format!("these workloads have failed: {}", failed.join(", ")).into());
    }
    Ok(())
}

/// Settings of a run.
struct Plan {
    rounds: usize,
    /// Rounds of the workloads that are slow, and depend little on the scheduler.
    slow_rounds: usize,
    time: Duration,
    workers: usize,
    /// The program that counts allocations.
    counted: Option<PathBuf>,
}

impl Plan {
    fn new(options: &Options) -> Outcome<Self> {
        let (default_rounds, default_time) = if options.has("--quick") {
            (1, Duration::from_millis(50))
        } else {
            (5, TIME)
        };
        Ok(Self {
            rounds: count(options, "--rounds", default_rounds)?,
            slow_rounds: count(options, "--rounds", 1)?,
            time: time(options, default_time)?,
            workers: count(options, "--workers", WORKERS)?,
            counted: counted()
                .inspect_err(|error| eprintln!("allocations are not counted: {error}"))
                .ok(),
        })
    }

    /// Prints the table of a workload.
    fn measure(&self, work: &'static Work, stacks: &[&'static Entry]) -> Outcome<()> {
        let candidates = stacks.iter().map(|stack| Candidate::new(work, stack));
        let mut candidates = candidates.collect::<Outcome<Vec<_>>>()?;
        let is_slow = work.link || work.kind == Kind::Idle;
        let rounds = if is_slow {
            self.slow_rounds
        } else {
            self.rounds
        };
        let mut rows = one::measure(&candidates, work.long_turn(self.time), rounds, self.workers)?;

        // Allocations are the same in every round, so a short one suffices.
        if let Some(counted) = self.counted.as_ref().filter(|_| work.is_counted()) {
            for candidate in &mut candidates {
                candidate.program.clone_from(counted);
            }
            let time = (self.time / 4).max(Duration::from_millis(1));
            let counts = one::measure(&candidates, work.long_turn(time), 1, self.workers)?;
            for (row, count) in rows.iter_mut().zip(counts) {
                for sample in &mut row.samples {
                    sample.allocations = count.samples[0].allocations;
                }
            }
        }
        table::print(&work.title(), work.unit, &rows);
        Ok(())
    }
}

/// Returns the path of the program that counts allocations. Builds it with cargo if possible.
fn counted() -> Outcome<PathBuf> {
    if let Some(cargo) = env::var_os("CARGO") {
        let mut build = Command::new(cargo);
        build.args(["build", "--quiet", "--package", "peers", "--bin", COUNTED]);
        if !cfg!(debug_assertions) {
            build.arg("--release");
        }
        if !build.status()?.success() {
            return Err(format!("{COUNTED} could not be built").into());
        }
    }
    let program = env::current_exe()?.with_file_name(COUNTED);
    if !program.exists() {
        return Err(format!("{COUNTED} is missing; run `cargo build --release -p peers`").into());
    }
    Ok(program)
}

const COUNTED: &str = "peers-counted";
