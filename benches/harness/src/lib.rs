//! Harness that the benchmarks share: options, statistics, charts and the network lab.

pub mod chart;
mod options;
mod statistics;

pub use blixard_harness::lab;

pub use self::{
    options::Options,
    statistics::{median, quantile, spread},
};

/// Result of an operation that can fail.
pub type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
