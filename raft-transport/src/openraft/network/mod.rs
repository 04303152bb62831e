//! openraft's network: one client per member and purpose.
//!
//! Clients are cheap handles, because the engine creates new ones for every election. The transport owns the connections.
//!
//! Errors are mapped so that the engine reacts correctly. An unreachable member is reported as `Unreachable`, which makes the engine back
//! off. A missing response is reported as `Timeout`. All other errors are reported as `Network`, after which the engine retries
//! immediately.

mod carry;
mod client;
mod source;

pub use carry::Carry;
pub use client::{Client, Clients};
