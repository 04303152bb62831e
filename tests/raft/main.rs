//! The Raft transport without a node: messages, snapshots, stores and the adapter for TiKV's engine.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod commands;
mod killed_store;
mod maintenance;
mod started;
mod tikv;
mod transport;
