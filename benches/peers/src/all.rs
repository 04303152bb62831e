//! Runs all workloads on all stacks. Each run is a separate process, and the stacks take turns in each round.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    Outcome, growth, link,
    one::{Entry, STACKS},
    plot,
    report::{Report, Row, machine},
    sample::Sample,
    table,
    work::{Kind, WORKS, Work},
};

/// Settings of a run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub rounds: usize,
    /// Time after which no further workload starts.
    pub limit: Option<Duration>,
    pub time: Duration,
    pub workers: usize,
    /// Prefixes of `WORK STACK`, or of `STACK`. An empty list selects everything.
    pub only: Vec<String>,
    /// Whether the rounds are added to those in the file.
    pub more: bool,
    /// File for the results.
    pub json: Option<PathBuf>,
}

impl Plan {
    fn wants(&self, work: &Work, stack: &Entry) -> bool {
        let is_named = self.only.iter().any(|part| selects(part, work, stack));
        !work.is_main() && stack.does(work) && (self.only.is_empty() || is_named)
    }

    /// Checks that each part of `--only` selects something.
    fn check(&self) -> Outcome<()> {
        let is_used = |part: &str| {
            let selected = |work| {
                STACKS
                    .iter()
                    .any(|stack| stack.does(work) && selects(part, work, stack))
            };
            WORKS.iter().filter(|it| !it.is_main()).any(selected)
        };
        match self.only.iter().find(|part| !is_used(part)) {
            Some(part) => Err(format!(
                "--only {part:?} selects no workload that a stack supports; see `peers list`"
            )
            .into()),
            None => Ok(()),
        }
    }
}

fn selects(part: &str, work: &Work, stack: &Entry) -> bool {
    format!("{} {}", work.name, stack.name).starts_with(part) || stack.name.starts_with(part)
}

/// Runs the benchmark, prints the results and saves them.
pub(crate) fn all(plan: &Plan) -> Outcome<()> {
    plan.check()?;
    let here = env::current_exe()?;
    let counted = counted(&here);
    let file = plan
        .json
        .clone()
        .unwrap_or_else(|| here.with_file_name("peers.json"));
    let earlier = Report::resume(
        (plan.json.is_some() || plan.more).then_some(&file),
        machine(plan.workers),
    )?;
    eprintln!(
        "the results will be saved in {} after each workload",
        file.display()
    );
    let (mut report, begin) = (Report::default(), Instant::now());
    let no_link = link::missing();
    if let Some(why) = &no_link {
        eprintln!("workloads over the simulated link are skipped: {why}");
    }
    let works: Vec<_> = WORKS
        .iter()
        .filter(|work| no_link.is_none() || !work.link)
        .map(|work| {
            let stacks = STACKS.iter().filter(|stack| plan.wants(work, stack));
            (work, stacks.collect::<Vec<_>>())
        })
        .filter(|(_, stacks)| !stacks.is_empty())
        .collect();
    if let Err(error) = &counted {
        eprintln!("allocations are not counted: {error}");
    }
    'rounds: for round in 0..plan.rounds {
        for (work, stacks) in &works {
            if plan.limit.is_some_and(|limit| begin.elapsed() > limit) {
                eprintln!("the time is up in round {}; --more adds rounds", round + 1);
                break 'rounds;
            }
            // These workloads are slow, and depend little on the scheduler.
            if plan.limit.is_some() && round > 0 && (work.link || work.kind == Kind::Idle) {
                continue;
            }
            eprintln!("round {} of {}: {}", round + 1, plan.rounds, work.name);
            // Each round starts with another stack, so that no stack always follows the same one.
            for stack in stacks.iter().cycle().skip(round).take(stacks.len()) {
                report.add(Row::new(
                    work,
                    stack,
                    round,
                    undisturbed(&here, stack, work, plan),
                ));
            }
            // Allocations are the same in every round.
            if let Ok(counted) = &counted
                && round == 0
                && !plan.more
                && work.is_counted()
            {
                let short = Plan {
                    time: plan.time / 4,
                    ..plan.clone()
                };
                for stack in stacks {
                    report.add(Row::new(work, stack, 0, run(counted, stack, work, &short)));
                }
            }
            earlier.with(&report, plan.more).save(&file)?;
        }
    }
    let merged = earlier.with(&report, plan.more);
    print!("{}", table::tables(&merged));
    if report
        .works()
        .iter()
        .flat_map(|it| &it.stacks)
        .any(|it| it.failed.is_some())
    {
        return Err("a stack has failed; its row has the reason".into());
    }
    if plan.only.is_empty() {
        let picture = file.with_extension("svg");
        plot::plot(&merged, &picture)?;
        eprintln!("the picture is {}", picture.display());
        growth::run()?;
    }
    Ok(())
}

/// Repeats a run while other processes disturb it.
fn undisturbed(program: &Path, stack: &Entry, work: &Work, plan: &Plan) -> Outcome<Sample> {
    let mut sample = run(program, stack, work, plan)?;
    for _ in 0..RETRIES {
        if sample.is_disturbed() {
            sample = run(program, stack, work, plan)?;
        }
    }
    Ok(sample)
}

/// Runs one workload on one stack in a separate process.
fn run(program: &Path, stack: &Entry, work: &Work, plan: &Plan) -> Outcome<Sample> {
    let (time, workers) = (plan.time.as_millis().to_string(), plan.workers.to_string());
    let output = Command::new(program)
        .args([
            stack.name,
            work.name,
            "--time",
            &time,
            "--workers",
            &workers,
        ])
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .output()?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let said = said
            .trim()
            .lines()
            .next_back()
            .unwrap_or("the process printed no error")
            .to_owned();
        return Err(format!("{}: {said}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns the path of the program that counts allocations. Builds it with cargo if possible.
fn counted(here: &Path) -> Outcome<PathBuf> {
    if let Some(cargo) = env::var_os("CARGO") {
        let mut build = Command::new(cargo);
        build.args([
            "build",
            "--quiet",
            "--package",
            "peers",
            "--bin",
            "peers-counted",
        ]);
        if !cfg!(debug_assertions) {
            build.arg("--release");
        }
        if !build.status()?.success() {
            return Err("peers-counted could not be built".into());
        }
    }
    let program = here.with_file_name("peers-counted");
    if program.exists() {
        Ok(program)
    } else {
        Err(
            "without cargo, `cargo build --release -p peers` must have built peers-counted before"
                .into(),
        )
    }
}

/// Maximum number of repetitions for a disturbed sample.
const RETRIES: usize = 2;
