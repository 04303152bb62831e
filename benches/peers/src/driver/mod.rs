//! The driver of all commands.
//!
//! A command compares [`Side`]s, such as blixard-rpc and tonic under the same workload. A
//! [`Schedule`] lets the sides work in turns, and each turn gives a [`Sample`]. The samples of a
//! side form a [`Series`], from which [`table`] prints medians and ratios.

pub(crate) mod lab;
pub(crate) mod process;
mod sample;
mod schedule;
mod series;
pub(crate) mod table;
pub(crate) mod usage;

pub(crate) use self::{
    process::Process,
    sample::{Clock, Sample},
    schedule::{Schedule, Side, Turn, answer_turns, run_turn},
    series::{Estimate, Series},
};
