//! An application on openraft, this transport and its storage, in the deterministic simulation.
//!
//! `SEEDS=0..10000` selects other scenarios, and `SEEDS=7` prints the timeline of one. `RUST_LOG` adds the log to the timeline.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    unnameable_types,
    reason = "these are tests"
)]

mod access;
mod command;
mod commands;
mod groups;
mod health;
mod lab;
#[path = "../../system/cluster/raft/linearizable.rs"]
mod linearizable;
mod member;
mod members;
mod own;
mod scenario;
mod versions;
