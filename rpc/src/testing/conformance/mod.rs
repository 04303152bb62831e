//! Conformance suite for transports.
//!
//! One line generates a test for each case. Cases cannot be excluded.
//!
//! ```
//! use blixard_rpc::{Channel, Memory, Router, Peer, codec::Codec, testing::conformance::{Connected, Queued}};
//!
//! async fn connect(router: Router) -> Connected {
//!     Connected {
//!         channel: Channel::new(Memory::new(router)),
//!         codec: Codec::Postcard,
//!         client: Peer::Memory,
//!         ahead_bytes: 0,
//!         queued: Queued::Nothing("the caller runs the handler, and takes each message when it is made"),
//!         keep: Box::new(()),
//!     }
//! }
//!
//! blixard_rpc::conformance!(memory, connect);
//! # fn main() {}
//! ```

// This module comes first, so that the following modules can use its macro.
#[macro_use]
mod list;

mod bed;
#[allow(clippy::unwrap_used, reason = "these are tests, which may panic")]
mod cases;
mod harness;
mod item;
mod plan;
mod probe;
mod run;
#[allow(
    unused,
    unreachable_pub,
    unnameable_types,
    reason = "lints see generated code only in this crate"
)]
mod service;
mod subject;

pub use harness::{Connected, Queued, Queues};
#[cfg(feature = "testing")]
pub use run::run;
pub use run::{names, run_async};
