//! Clusters of processes: members of Raft under faults, and whole nodes.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod raft;
mod whole;
