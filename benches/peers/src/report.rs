//! Results of a run: medians over the rounds, and the ratio to blixard-rpc within the same round.

use std::{fs, path::Path};

use blixard_bench::median;
use serde::{Deserialize, Serialize};

use crate::{
    Outcome,
    one::{Entry, STACKS},
    sample::Sample,
    work::{WORKS, Work},
};

/// Stack with which the others are compared.
pub(crate) const OURS: &str = "ours-iroh";

/// Result of one round of a workload on a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Row {
    pub work: String,
    pub stack: String,
    pub about: String,
    pub unit: String,
    pub round: usize,
    /// Sample, or the reason for a failure.
    pub result: Result<Sample, String>,
}

impl Row {
    pub(crate) fn new(work: &Work, stack: &Entry, round: usize, result: Outcome<Sample>) -> Self {
        Self {
            work: work.name.to_owned(),
            stack: stack.name.to_owned(),
            about: work.about.to_owned(),
            unit: work.unit.to_owned(),
            round,
            result: result.map_err(|error| error.to_string()),
        }
    }

    fn is_of(&self, other: &Self) -> bool {
        self.work == other.work && self.stack == other.stack
    }
}

/// All results of a run, and the machine on which they were measured.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    #[serde(default)]
    machine: String,
    rows: Vec<Row>,
}

impl Report {
    /// Reads the results of an earlier run.
    pub(crate) fn read(file: &Path) -> Outcome<Self> {
        let read = || Outcome::Ok(serde_json::from_slice(&fs::read(file)?)?);
        read()
            .map_err(|error| format!("cannot read results from {}: {error}", file.display()).into())
    }

    /// Returns the results in `file`, if it exists, to which a run on `machine` adds.
    pub(crate) fn resume(file: Option<&Path>, machine: String) -> Outcome<Self> {
        let Some(file) = file.filter(|it| it.exists()) else {
            return Ok(Self {
                machine,
                rows: Vec::new(),
            });
        };
        let earlier = Self::read(file)?;
        if earlier.machine != machine {
            return Err(format!(
                "{} was measured on another machine, or with another number of workers",
                file.display()
            )
            .into());
        }
        Ok(earlier)
    }

    /// Returns these results with newer ones, which replace those of the same workloads and stacks unless `more` is set.
    pub(crate) fn with(&self, newer: &Self, more: bool) -> Self {
        let mut rows = self.rows.clone();
        rows.retain(|row| more || !newer.rows.iter().any(|new| new.is_of(row)));
        let first = rows
            .iter()
            .map(|row| row.round + 1)
            .max()
            .filter(|_| more)
            .unwrap_or(0);
        rows.extend(newer.rows.iter().map(|row| Row {
            round: first + row.round,
            ..row.clone()
        }));
        Self {
            machine: self.machine.clone(),
            rows,
        }
    }

    /// Replaces the file in one step, so that an interrupted run leaves a complete file.
    pub(crate) fn save(&self, file: &Path) -> Outcome<()> {
        let partial = file.with_extension("partial");
        fs::write(&partial, serde_json::to_vec_pretty(self)?)?;
        Ok(fs::rename(partial, file)?)
    }

    /// Adds a result.
    pub(crate) fn add(&mut self, row: Row) {
        self.rows.push(row);
    }

    /// Returns the results by workload. Disturbed samples count only if a stack has no others.
    pub(crate) fn works(&self) -> Vec<Did<'_>> {
        let mut works: Vec<Did<'_>> = Vec::new();
        for row in &self.rows {
            let place = works.iter().position(|it| it.work == row.work);
            let place = place.unwrap_or_else(|| {
                works.push(Did {
                    work: &row.work,
                    about: &row.about,
                    unit: &row.unit,
                    stacks: Vec::new(),
                });
                works.len() - 1
            });
            let stacks = &mut works[place].stacks;
            let place = stacks.iter().position(|it| it.stack == row.stack);
            let place = place.unwrap_or_else(|| {
                stacks.push(Figures {
                    stack: &row.stack,
                    ..Figures::default()
                });
                stacks.len() - 1
            });
            match &row.result {
                // Allocations come from separate runs without times.
                Ok(sample) if sample.allocations.is_some() => {
                    stacks[place].allocations = sample.allocations;
                }
                Ok(sample) => stacks[place].samples.push((row.round, sample)),
                Err(error) => stacks[place].failed = Some(error),
            }
        }
        for did in &mut works {
            for figures in &mut did.stacks {
                let is_clean = |it: &(usize, &Sample)| !it.1.is_disturbed();
                if figures.samples.iter().any(is_clean) {
                    let before = figures.samples.len();
                    figures.samples.retain(is_clean);
                    figures.left_out = before - figures.samples.len();
                }
            }
            did.stacks
                .sort_by_key(|it| place(STACKS.iter().map(|it| it.name), it.stack));
        }
        works.sort_by_key(|it| place(WORKS.iter().map(|it| it.name), it.work));
        works
    }
}

/// Results of all stacks for one workload.
#[derive(Debug)]
pub(crate) struct Did<'a> {
    pub work: &'a str,
    pub about: &'a str,
    pub unit: &'a str,
    pub stacks: Vec<Figures<'a>>,
}

/// Results of one stack for one workload.
#[derive(Debug, Default)]
pub(crate) struct Figures<'a> {
    pub stack: &'a str,
    pub samples: Vec<(usize, &'a Sample)>,
    pub allocations: Option<f64>,
    pub failed: Option<&'a str>,
    /// Number of disturbed samples that are left out.
    pub left_out: usize,
}

impl Did<'_> {
    /// Returns the results of a stack.
    pub(crate) fn by(&self, stack: &str) -> Option<&Figures<'_>> {
        self.stacks.iter().find(|it| it.stack == stack)
    }
}

impl Figures<'_> {
    /// Returns a value for each round.
    pub(crate) fn each(&self, figure: impl Fn(&Sample) -> f64) -> impl Iterator<Item = f64> {
        self.samples.iter().map(move |(_, sample)| figure(sample))
    }

    /// Returns the median of a value that only some workloads have.
    pub(crate) fn median_of(&self, figure: impl Fn(&Sample) -> Option<f64>) -> Option<f64> {
        let all: Option<Vec<f64>> = self.samples.iter().map(|(_, it)| figure(it)).collect();
        all.filter(|all| !all.is_empty()).map(median)
    }

    /// Returns the samples of two stacks from the same rounds.
    pub(crate) fn pairs<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a Sample, &'a Sample)> {
        self.samples.iter().filter_map(|(round, its)| {
            let (_, others) = other.samples.iter().find(|(other, _)| other == round)?;
            Some((*its, *others))
        })
    }
}

fn place<'a>(mut names: impl Iterator<Item = &'a str>, name: &str) -> usize {
    names.position(|it| it == name).unwrap_or(usize::MAX)
}

/// Describes the machine and the number of workers.
pub(crate) fn machine(workers: usize) -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"));
    let model = model.map_or("unknown CPU", |it| it.trim_start_matches([' ', '\t', ':']));
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    format!("{cpus} x {model}, {workers} workers")
}
