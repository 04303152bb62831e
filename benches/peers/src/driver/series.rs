//! [`Series`]: the samples of a side, with their medians and ratios.

use std::fmt;

use blixard_bench::{median, spread};

use super::Sample;

/// The samples of a side. Samples with the same index in two series are from the same turn or round.
#[derive(Debug)]
pub(crate) struct Series {
    pub label: String,
    pub samples: Vec<Sample>,
}

impl Series {
    pub(super) fn new(label: &str) -> Self {
        Self {
            label: label.to_owned(),
            samples: Vec::new(),
        }
    }

    /// Estimates a figure of this side.
    pub(crate) fn estimate(&self, figure: impl Fn(&Sample) -> f64) -> Estimate {
        Estimate::of(self.samples.iter().map(figure))
    }

    /// Estimates a figure of this side divided by that of `other`. Each ratio is taken within a turn or round.
    pub(crate) fn ratio(&self, other: &Self, figure: impl Fn(&Sample) -> f64) -> Estimate {
        let pairs = self.samples.iter().zip(&other.samples);
        Estimate::of(pairs.map(|(own, other)| figure(own) / figure(other)))
    }
}

/// The median of repeated measurements, with their spread. It is displayed as ` 1.25 ±  3 %`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    pub median: f64,
    /// Half the distance between the quartiles, divided by the median.
    spread: f64,
}

impl Estimate {
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let values = Vec::from_iter(values);
        Self {
            spread: spread(&values),
            median: median(values),
        }
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.spread;
        f.pad(&format!("{:5.2} ±{percent:3.0} %", self.median))
    }
}
