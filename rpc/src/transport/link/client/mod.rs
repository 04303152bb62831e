//! The client's side of a connection.
//!
//! [`Connection`] is a `Dispatch`. It sends small calls and the beginnings of streams on lanes, and all else on streams of their own.

mod bundle;
mod call;
mod calls;
mod connection;
mod duplex;
mod ids;
mod lane;
mod lane_stream;
mod lanes;
mod liveness;
mod monitor;
mod permit;
mod reserve;
mod state;
mod stream;
mod yielding;

pub use connection::Connection;
#[cfg(feature = "iroh")]
pub(crate) use connection::Offering;
pub use liveness::LivenessConfig;
