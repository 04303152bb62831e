//! The failure detector of groups and dual channels: whether new calls should avoid a destination.
//!
//! [`Health`] is the state machine of one destination. It takes the time, the counts of calls and random numbers as arguments, and asks
//! for probes. [`monitor`] is its shell. Groups and dual channels differ in their [`Timings`], and in the results that they report:
//!
//! - A destination that fails a probe or refuses a call is *away*, until it has passed further probes.
//! - A destination whose handlers keep failing is *ejected*, until a trial call succeeds. It may well answer its probes. Dual channels
//!   report no such failures, because both sides lead to the same handlers.

mod calls;
mod clock;
mod ejection;
mod machine;
mod monitor;
mod response_time;
mod timings;

pub(crate) use calls::Counts;
pub(crate) use ejection::Ejection;
pub(crate) use machine::Answer;
pub(crate) use machine::{Health, Surroundings, Tick};
pub(crate) use monitor::{Monitored, monitor};
pub(crate) use timings::Timings;
