//! Prints results as text.

use super::{Estimate, Sample, Series};

/// Prints a row for each side, and a column for each figure that the workload has measured.
pub(crate) fn print(title: &str, unit: &str, rows: &[Series]) {
    println!("{title}; in parentheses the first row divided by this row");
    let labels = rows.iter().map(|row| row.label.clone());
    let mut columns = vec![[String::new()].into_iter().chain(labels).collect()];
    columns.extend(COLUMNS.iter().filter_map(|column| column.cells(unit, rows)));
    print_aligned(&columns);

    let rounds = rows.first().map_or(0, |row| row.samples.len());
    let disturbed = (0..rounds)
        .filter(|&round| rows.iter().any(|row| row.samples[round].is_disturbed()))
        .count();
    if disturbed > 0 {
        println!("  Other processes disturbed {disturbed} of {rounds} rounds, which are included.");
    }
}

/// Prints a single figure.
pub(crate) fn print_line(name: &str, estimate: Estimate) {
    println!("{name:<36}{estimate:>17}");
}

struct Column {
    /// Heading, in which `UNIT` stands for the unit of the workload.
    heading: &'static str,
    figure: fn(&Sample) -> Option<f64>,
    /// Whether each cell also shows the first row divided by its own row.
    has_ratio: bool,
}

impl Column {
    /// Returns the heading and a cell for each row, or `None` if no row has this figure.
    fn cells(&self, unit: &str, rows: &[Series]) -> Option<Vec<String>> {
        let figure = |sample: &Sample| (self.figure)(sample).unwrap_or(f64::NAN);
        let is_measured = |row: &Series| row.estimate(figure).median.is_finite();
        if !rows.iter().any(is_measured) {
            return None;
        }
        let mut cells = vec![self.heading.replace("UNIT", unit)];
        for row in rows {
            let value = row.estimate(figure).median;
            let decimals = usize::from(value < 100.0);
            cells.push(if !is_measured(row) {
                "-".to_owned()
            } else if self.has_ratio {
                format!("{value:.decimals$} ({})", rows[0].ratio(row, figure))
            } else {
                format!("{value:.decimals$}")
            });
        }
        Some(cells)
    }
}

/// Prints columns of equal length. The first is aligned to the left, and the others to the right.
fn print_aligned(columns: &[Vec<String>]) {
    for line in 0..columns[0].len() {
        for (index, column) in columns.iter().enumerate() {
            let widths = column.iter().map(|cell| cell.chars().count());
            let (cell, width) = (&column[line], widths.max().unwrap_or(0));
            if index == 0 {
                print!("  {cell:<width$}");
            } else {
                print!("  {cell:>width$}");
            }
        }
        println!();
    }
}

const COLUMNS: &[Column] = &[
    Column {
        heading: "UNIT/s",
        figure: |sample| Some(sample.rate()),
        has_ratio: true,
    },
    Column {
        heading: "per CPU second",
        figure: |sample| Some(sample.cpu_rate()),
        has_ratio: true,
    },
    Column {
        heading: "p50, µs",
        figure: |sample| sample.p50_us,
        has_ratio: false,
    },
    Column {
        heading: "p99, µs",
        figure: |sample| sample.p99_us,
        has_ratio: true,
    },
    Column {
        heading: "heartbeats p99, µs",
        figure: |sample| sample.heartbeats_p99_us,
        has_ratio: false,
    },
    Column {
        heading: "beside, MiB/s",
        figure: |sample| sample.beside_mib_s,
        has_ratio: false,
    },
    Column {
        heading: "allocations",
        figure: |sample| sample.allocations,
        has_ratio: false,
    },
    Column {
        heading: "KiB each",
        figure: |sample| Some(sample.idle_bytes? / 1024.0),
        has_ratio: false,
    },
    Column {
        heading: "peak, MiB",
        figure: |sample| Some(sample.peak_bytes? / 1024.0 / 1024.0),
        has_ratio: false,
    },
];
