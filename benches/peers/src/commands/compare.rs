//! `peers compare`: a few stacks, or builds of this program, under one workload.

use blixard_bench::Options;

use super::{
    TIME, WORKERS, count,
    one::{self, Candidate},
};
use crate::{Outcome, driver::table, stacks::Entry, workloads::Work};

pub(super) fn run(work: &str, args: &[&str]) -> Outcome<()> {
    let work = Work::named(work)?;
    let names = args.iter().take_while(|arg| !arg.starts_with('-')).count();
    let (labels, options) = args.split_at(names);
    let options = Options::without_parts(options, &["--rounds N", "--workers N"])?;
    let rounds = count(&options, "--rounds", 9)?;
    let workers = count(&options, "--workers", WORKERS)?;
    if labels.len() < 2 {
        return Err("expected `peers compare WORK STACK STACK..`; see `peers list`".into());
    }
    let candidates = labels.iter().map(|label| candidate(work, label));
    let candidates = candidates.collect::<Outcome<Vec<_>>>()?;
    let schedule = work.short_turns().unwrap_or_else(|| work.long_turn(TIME));
    let rows = one::measure(&candidates, schedule, rounds, workers)?;
    table::print(&work.title(), work.unit, &rows);
    Ok(())
}

/// Parses `STACK` or `PROGRAM:STACK`.
fn candidate<'a>(work: &'static Work, label: &'a str) -> Outcome<Candidate<'a>> {
    let (program, stack) = label.rsplit_once(':').unzip();
    let stack = Entry::named(stack.unwrap_or(label))?;
    if !stack.does(work) {
        return Err(format!("{} does not run {}", stack.name, work.name).into());
    }
    let mut candidate = Candidate::new(work, stack)?;
    candidate.label = label;
    if let Some(program) = program {
        candidate.program = program.into();
    }
    Ok(candidate)
}
