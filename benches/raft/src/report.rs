//! Table of the results, with one line per measurement and one column per transport.

use std::{collections::BTreeMap, fmt::Write as _, fs, io, path::Path, time::Duration};

use blixard_bench::median;
use blixard_rpc::runner::Mode;

/// Results of a run, in the order of the first measurement.
#[derive(Debug)]
pub(crate) struct Report {
    columns: Vec<String>,
    lines: Vec<Line>,
}

#[derive(Debug)]
struct Line {
    what: String,
    unit: Unit,
    /// Results of all rounds, by column.
    samples: BTreeMap<String, Vec<f64>>,
}

/// Unit of a result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Unit {
    PerSecond,
    Micros,
    Millis,
    MibPerSecond,
    Mib,
    Percent,
    Times,
    Count,
}

impl Unit {
    /// All units, with their names in the file of figures.
    const ALL: [(Self, &str); 8] = [
        (Self::PerSecond, "per second"),
        (Self::Micros, "us"),
        (Self::Millis, "ms"),
        (Self::MibPerSecond, "MiB/s"),
        (Self::Mib, "MiB"),
        (Self::Percent, "%"),
        (Self::Times, "times"),
        (Self::Count, "count"),
    ];
}

impl Report {
    pub(crate) fn new(over: &[Mode]) -> Self {
        Self {
            columns: over.iter().map(|mode| mode.name().to_owned()).collect(),
            lines: Vec::new(),
        }
    }

    /// Loads the file that [`save`](Self::save) has written. Returns an empty report if the file does not exist.
    pub(crate) fn load(file: &Path, over: &[Mode]) -> io::Result<Self> {
        let mut report = Self::new(over);
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(report),
            Err(error) => return Err(error),
        };
        for line in text.lines() {
            let read = Line::read(line);
            let (line, column, samples) =
                read.ok_or_else(|| io::Error::other(format!("no figures: {line:?}")))?;
            let place = report.place(line);
            report.column(&column);
            report.lines[place].samples.insert(column, samples);
        }
        Ok(report)
    }

    /// Writes the results to a file, with one line per measurement and transport.
    pub(crate) fn save(&self, file: &Path) -> io::Result<()> {
        let lines = self.lines.iter().flat_map(|line| {
            let samples = line.samples.iter();
            samples.map(|(column, samples)| line.write(column, samples))
        });
        fs::write(file, lines.collect::<String>())
    }

    /// Adds the results of `other`, which replace the results of the same measurements.
    pub(crate) fn merge(&mut self, other: Self) {
        for line in other.lines {
            let samples = line.samples.clone();
            let place = self.place(line);
            for (column, samples) in samples {
                self.column(&column);
                self.lines[place].samples.insert(column, samples);
            }
        }
    }

    /// Returns the median for each transport, as a number and as text.
    pub(crate) fn medians(&self, what: &str) -> Vec<(&str, f64, String)> {
        let Some(line) = self.lines.iter().find(|line| line.what == what) else {
            return Vec::new();
        };
        let columns = self.columns.iter().filter_map(|column| {
            let value = median(line.samples.get(column)?.iter().copied());
            Some((column.as_str(), value, line.unit.write(value)))
        });
        columns.collect()
    }

    /// Adds the result of one transport in one round.
    pub(crate) fn add(&mut self, what: &str, unit: Unit, column: &'static str, value: f64) {
        println!("  {what}, {column}: {}", unit.write(value));
        self.column(column);
        let place = self.place(Line {
            what: what.to_owned(),
            unit,
            samples: BTreeMap::new(),
        });
        let samples = &mut self.lines[place].samples;
        samples.entry(column.to_owned()).or_default().push(value);
    }

    fn column(&mut self, column: &str) {
        if !self.columns.iter().any(|known| known == column) {
            self.columns.push(column.to_owned());
        }
    }

    /// Returns the index of a line. Adds the line if it does not exist.
    fn place(&mut self, line: Line) -> usize {
        let known = self.lines.iter().position(|known| known.what == line.what);
        known.unwrap_or_else(|| {
            self.lines.push(Line {
                samples: BTreeMap::new(),
                ..line
            });
            self.lines.len() - 1
        })
    }

    /// Returns the table as Markdown.
    pub(crate) fn table(&self) -> String {
        let mut out = String::from("\n| what |");
        for column in &self.columns {
            let _ = write!(out, " {column} |");
        }
        out += "\n|---|";
        out += &"---:|".repeat(self.columns.len());
        out.push('\n');
        for line in &self.lines {
            let _ = write!(out, "| {} |", line.what);
            for column in &self.columns {
                let cell = line
                    .samples
                    .get(column)
                    .map_or_else(String::new, |samples| {
                        line.unit.write(median(samples.iter().copied()))
                    });
                let _ = write!(out, " {cell} |");
            }
            out.push('\n');
        }
        out
    }
}

impl Line {
    fn write(&self, column: &str, samples: &[f64]) -> String {
        let name = |unit| {
            Unit::ALL
                .iter()
                .find(|it| it.0 == unit)
                .map_or("", |it| it.1)
        };
        let samples: Vec<String> = samples.iter().map(f64::to_string).collect();
        let (what, unit, samples) = (&self.what, name(self.unit), samples.join(" "));
        format!("{what}\t{unit}\t{column}\t{samples}\n")
    }

    fn read(text: &str) -> Option<(Self, String, Vec<f64>)> {
        let parts: Vec<&str> = text.split('\t').collect();
        let [what, unit, column, samples] = parts[..] else {
            return None;
        };
        let line = Self {
            what: what.to_owned(),
            unit: Unit::ALL.iter().find(|it| it.1 == unit)?.0,
            samples: BTreeMap::new(),
        };
        let samples = samples.split(' ').map(|it| it.parse().ok());
        Some((line, column.to_owned(), samples.collect::<Option<_>>()?))
    }
}

impl Unit {
    fn write(self, value: f64) -> String {
        match self {
            Self::PerSecond => format!("{value:.0}/s"),
            Self::Micros => format!("{value:.1} us"),
            Self::Millis => format!("{value:.2} ms"),
            Self::MibPerSecond => format!("{value:.0} MiB/s"),
            Self::Mib => format!("{value:.1} MiB"),
            Self::Percent => format!("{value:.0} %"),
            Self::Times => format!("{value:.2}x"),
            Self::Count => format!("{value:.0}"),
        }
    }
}

pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
