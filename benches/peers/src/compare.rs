//! Compares a few stacks, or builds of this program, in short turns.
//!
//! The speed of a shared machine changes within a second. The processes of a round therefore exist at the same time, and work alternately.
//! Each round starts new processes, because the memory layout of a process also affects its speed.

use std::{
    env,
    io::{BufRead as _, BufReader, Lines, Write as _, stdin, stdout},
    path::PathBuf,
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use blixard_bench::{median, spread};

use crate::{
    Outcome,
    one::{Entry, Prepared},
    sample::Sample,
    work::{Kind, Work},
};

/// A stack in this program or in another build.
pub(crate) struct Candidate<'a> {
    /// Argument that has selected the candidate.
    pub label: &'a str,
    pub program: Option<PathBuf>,
    pub stack: &'static Entry,
    /// Name of a workload that this candidate runs in place of the common one.
    pub work: Option<&'static str>,
}

/// Prints the rate and the CPU time of each candidate, and how the first candidate compares with it.
/// Returns the samples of each round.
pub(crate) fn run(
    work: &Work,
    candidates: &[Candidate<'_>],
    rounds: usize,
    workers: usize,
) -> Outcome<Vec<Vec<Sample>>> {
    if work.link || matches!(work.kind, Kind::Idle | Kind::Mixed(_)) {
        return Err(format!(
            "{0} cannot run in short turns; use `peers all --only {0}`",
            work.name
        )
        .into());
    }
    if let Some(unfit) = candidates.iter().find(|it| !it.stack.does(work)) {
        return Err(format!("{} does not run {}", unfit.stack.name, work.name).into());
    }
    let rounds = (0..rounds).map(|_| round(work, candidates, workers));
    let rounds = rounds.collect::<Outcome<Vec<_>>>()?;
    println!(
        "{}: {}; in parentheses the first row divided by this row",
        work.name, work.about
    );
    let width = candidates
        .iter()
        .map(|it| it.label.len())
        .fold(0, usize::max);
    for (at, Candidate { label, .. }) in candidates.iter().enumerate() {
        let column = |figure: fn(&Sample) -> f64, unit: &str| {
            let ratios: Vec<_> = rounds
                .iter()
                .map(|it| figure(&it[0]) / figure(&it[at]))
                .collect();
            let value = median(rounds.iter().map(|it| figure(&it[at])));
            let percent = 100.0 * spread(&ratios);
            format!(
                "{value:>9.0} {unit} ({:5.2} ±{percent:2.0} %)",
                median(ratios)
            )
        };
        let rate = column(Sample::rate, &format!("{}/s", work.unit));
        let cost = match work.kind {
            Kind::Heartbeats | Kind::Offered(..) => {
                column(|it| it.p99_us.unwrap_or(f64::NAN), "us p99")
            }
            _ => column(Sample::cpu_rate, "per CPU second"),
        };
        println!("  {label:<width$} {rate} {cost}");
    }
    let disturbed = rounds
        .iter()
        .filter(|it| it.iter().any(Sample::is_disturbed))
        .count();
    if disturbed > 0 {
        println!(
            "  Other processes disturbed {disturbed} of {} rounds, which are included.",
            rounds.len()
        );
    }
    Ok(rounds)
}

/// Runs the process of a candidate: one turn for each line of its input.
pub(crate) fn take_turns(stack: &Entry, work: &Work, workers: usize) -> Outcome<()> {
    let prepared = Prepared::new(stack, work, Some(workers))?;
    for line in stdin().lines() {
        line?;
        writeln!(
            stdout(),
            "{}",
            serde_json::to_string(&prepared.run(turns(work).0)?)?
        )?;
    }
    prepared.end();
    Ok(())
}

/// Returns the sum of the turns of each candidate.
fn round(work: &Work, candidates: &[Candidate<'_>], workers: usize) -> Outcome<Vec<Sample>> {
    let processes = candidates
        .iter()
        .map(|it| Process::start(it, work, workers));
    let mut processes = processes.collect::<Outcome<Vec<_>>>()?;
    let mut sums = vec![Sample::default(); candidates.len()];
    let mut order: Vec<_> = (0..candidates.len()).collect();
    for turn in 0..=turns(work).1 {
        for &at in &order {
            let label = candidates[at].label;
            let sample = processes[at]
                .turn()
                .map_err(|error| format!("{} on {label}: {error}", work.name))?;
            if turn > 0 {
                sums[at].add(&sample);
            }
        }
        order.rotate_left(1);
    }
    Ok(sums)
}

struct Process {
    child: Child,
    samples: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(candidate: &Candidate<'_>, work: &Work, workers: usize) -> Outcome<Self> {
        let program = candidate
            .program
            .clone()
            .map_or_else(env::current_exe, Ok)?;
        let mut child = Command::new(&program)
            .args([
                candidate.stack.name,
                candidate.work.unwrap_or(work.name),
                IN_TURNS,
            ])
            .args(["--workers", &workers.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        let samples = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        Ok(Self { child, samples })
    }

    fn turn(&mut self) -> Outcome<Sample> {
        writeln!(self.child.stdin.as_mut().ok_or("no input")?)?;
        let line = self.samples.next().ok_or("the process has ended")??;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Internal option that selects [`take_turns`].
pub(crate) const IN_TURNS: &str = "--in-turns";

/// Returns the duration of a turn, and the number of turns after the one for the warm-up.
const fn turns(work: &Work) -> (Duration, usize) {
    match work.kind {
        // Each turn of h2load opens its connections again.
        Kind::H2load { .. } => (Duration::from_millis(600), 2),
        Kind::Heartbeats | Kind::Offered(..) => (Duration::from_secs(2), 1),
        _ => (Duration::from_millis(160), 6),
    }
}
