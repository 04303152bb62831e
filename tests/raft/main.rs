//! The engines of Raft without a node: commands, stores and the adapter for TiKV's engine. `tests/framework/transport/raft` tests the
//! transport itself.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod commands;
mod killed_store;
mod maintenance;
mod started;
mod tikv;
