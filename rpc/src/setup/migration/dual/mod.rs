//! [`DualChannel`]: one client channel over two transports.
//!
//! - Each side has a `Health`, like the member of a group, and `switch` chooses between them. Calls read its decision from
//!   one atomic word; everything that takes longer runs beside them.
//! - A call moves to the other side only if no handler can have seen it or if its method is idempotent.
//! - A call moves again only after two redirects, if the second has a higher `blixard-migration-revision`. The service has then moved in between.
//!   Revisions of separate `Migration`s are unrelated, so sides that name each other can cause one needless third attempt.
//! - A request that waits to be sent carries a `RerouteSignal`, which takes the request back when its side goes away. A layer that ignores the `RerouteSignal`
//!   loses nothing: a call that was not taken back counts as sent.
//! - No call is given to a side that has not answered yet, unless the other side is no better, because the call would wait for the connection.
//! - Messages are encoded in a codec that both sides carry, because a call cannot be encoded again on its way. Over iroh and gRPC that is protobuf.
//! - The server decides which transport carries a service. A refusal names the other transport in the metadata `blixard-carried-by`, and clients
//!   follow, so that a migration needs no simultaneous change on both ends.
//! - The permitted silence of a side follows from its recent response times. Time in which this process was suspended does not count, and probes do
//!   not wait for a place among the calls.
//! - `UNAVAILABLE` from a handler moves no calls. Only silence and errors that cannot come from a handler do.

mod channel;
mod choice;

mod config;
mod counts;
mod failover;

mod sides;
mod state;
mod switch;

#[cfg(test)]
mod tests;

pub use channel::DualChannel;
pub use config::DualConfig;
pub use counts::{DualStats, SideState, SideStats};
