//! Decisions about what is sent, and when. Nothing in this folder reads a clock or a socket: callers pass the time as an argument.
//! `rpc/tests/simulation.rs` therefore runs lanes through thousands of random scenarios with fixed seeds.

mod batch;
mod heartbeats;
pub(crate) mod lane;
mod pace;
pub(crate) mod queue;
pub(crate) mod rate;

pub(crate) use batch::{Batch, Batched, Unbatched};
pub(crate) use heartbeats::{HeartbeatTurn, Heartbeats};
pub(crate) use pace::Pace;

#[cfg(test)]
mod tests;
