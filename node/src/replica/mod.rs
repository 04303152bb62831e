//! The replicated key-value store of one member: its state machine, its Raft engine and its API.

pub mod api;
mod engine;
mod leading;
mod machine;

pub use engine::{ClusterMembership, Members, Replica};
pub use machine::{Command, Kv};
pub(crate) use machine::{RESERVED, is_reserved};
