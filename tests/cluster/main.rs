//! Clusters of processes: the Raft transport with its stores, and whole nodes.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod raft;
mod whole;
