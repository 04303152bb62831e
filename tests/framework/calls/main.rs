//! Calls over any transport: conformance, `serve` and `connect`, middleware, health checks, and the
//! move between gRPC and iroh.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod access;
mod chain;
mod defaults;
mod dual;
mod everyday;
mod floors;
mod health;
mod injected;
#[cfg(target_os = "linux")]
mod memory;
mod message;
mod migration;
mod misled;
mod oracle;
mod parallel;
mod peers;
mod setup;
mod transports;
mod versions;
