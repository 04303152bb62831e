//! [`Schedule`]: lets the sides of a comparison work in turns.
//!
//! The speed of a shared machine changes within a second, so only turns that follow each other
//! closely give a reliable ratio. The memory layout of a process also affects its speed, so each
//! round starts new processes.

use std::{
    io::{Write as _, stdin, stdout},
    process::Command,
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::{runtime::Runtime, time::timeout};

use super::{Process, Sample, Series, usage};
use crate::Outcome;

/// The turns that each side takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Duration of a turn before the first one, whose result is dropped.
    pub warm_up: Option<Duration>,
    /// Duration of a turn.
    pub time: Duration,
    /// Number of turns.
    pub turns: usize,
}

impl Schedule {
    /// Creates a schedule whose warm-up is as long as a turn.
    pub(crate) const fn warm(turns: usize, time: Duration) -> Self {
        Self {
            warm_up: Some(time),
            time,
            turns,
        }
    }

    /// Creates a schedule without a warm-up.
    pub(crate) const fn cold(turns: usize, time: Duration) -> Self {
        Self {
            warm_up: None,
            time,
            turns,
        }
    }

    /// Runs the turns. Returns a series for each side, with a sample for each turn.
    pub(crate) fn run(self, sides: Vec<Side<'_>>) -> Outcome<Vec<Series>> {
        self.run_from(0, sides)
    }

    /// Runs the turns in each round with new sides. Returns a series for each side, with a sample for each round.
    pub(crate) fn run_rounds<'a>(
        self,
        rounds: usize,
        sides: impl Fn() -> Vec<Side<'a>>,
    ) -> Outcome<Vec<Series>> {
        let mut sums = Vec::new();
        for round in 0..rounds {
            for (index, series) in self.run_from(round, sides())?.into_iter().enumerate() {
                if round == 0 {
                    sums.push(Series::new(&series.label));
                }
                let sum = series.samples.into_iter().reduce(Sample::plus);
                sums[index].samples.extend(sum);
            }
        }
        Ok(sums)
    }

    /// Runs the turns, beginning with the side that has the index `first`.
    fn run_from(self, first: usize, sides: Vec<Side<'_>>) -> Outcome<Vec<Series>> {
        usage::check_kernel()?;
        let mut all: Vec<_> = sides.iter().map(|side| Series::new(&side.label)).collect();
        let mut sides: Vec<_> = sides.into_iter().map(Some).collect();
        for turn in 0..self.turns {
            for step in 0..sides.len() {
                // Each turn begins with another side, so that no side is always the first.
                let index = (first + turn + step) % sides.len();
                let side = sides[index].as_mut().ok_or("the side has ended")?;
                if let Some(warm_up) = self.warm_up.filter(|_| turn == 0) {
                    side.turn(warm_up)?;
                }
                all[index].samples.push(side.turn(self.time)?);
                // With a single turn, each side has the machine and its memory to itself.
                if self.turns == 1 {
                    sides[index] = None;
                }
            }
        }
        Ok(all)
    }
}

/// One of the things that a command compares: usually a workload on a stack.
pub(crate) struct Side<'a> {
    label: String,
    turn: Box<dyn FnMut(Duration) -> Outcome<Sample> + 'a>,
}

impl<'a> Side<'a> {
    /// Creates a side that calls `turn` with the duration of each turn.
    pub(crate) fn new(label: &str, turn: impl FnMut(Duration) -> Outcome<Sample> + 'a) -> Self {
        Self {
            label: label.to_owned(),
            turn: Box::new(turn),
        }
    }

    /// Creates a side whose client runs in this process.
    pub(crate) fn local(label: &str, runtime: &'a Runtime, turn: Turn) -> Self {
        Self::new(label, move |time| run_turn(runtime, &turn, time))
    }

    /// Creates a side whose client is a process that runs [`answer_turns`]. The process starts with the first turn.
    pub(crate) fn process(label: &str, mut command: Command) -> Self {
        let mut started = None;
        Self::new(label, move |time| {
            let process = match &mut started {
                Some(process) => process,
                None => started.insert(Process::start(&mut command)?),
            };
            let answer = process.ask(&time.as_millis().to_string())?;
            Ok(serde_json::from_str(&answer)?)
        })
    }

    /// Takes a turn of about this duration.
    pub(crate) fn turn(&mut self, time: Duration) -> Outcome<Sample> {
        (self.turn)(time).map_err(|error| format!("{}: {error}", self.label).into())
    }
}

/// Runs a workload on connected clients for about the given duration.
pub(crate) type Turn = Box<dyn Fn(Duration) -> BoxFuture<'static, Outcome<Sample>> + Send + Sync>;

/// Runs a turn as a task of `runtime`, and fails if the turn hangs.
pub(crate) fn run_turn(runtime: &Runtime, turn: &Turn, time: Duration) -> Outcome<Sample> {
    runtime.block_on(async {
        let turn = timeout(time * 10 + PATIENCE, turn(time));
        tokio::spawn(turn).await?.map_err(|_| "the turn hangs")?
    })
}

/// Runs the process of a client, which answers each number of milliseconds with a sample in JSON.
pub(crate) fn answer_turns(turn: impl Fn(Duration) -> Outcome<Sample>) -> Outcome<()> {
    for line in stdin().lines() {
        let sample = turn(Duration::from_millis(line?.parse()?))?;
        writeln!(stdout(), "{}", serde_json::to_string(&sample)?)?;
    }
    Ok(())
}

/// Minimum additional time before a turn is cancelled.
const PATIENCE: Duration = Duration::from_secs(30);
