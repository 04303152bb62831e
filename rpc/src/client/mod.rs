//! The client side above the transports: the base of generated clients, the shapes of calls, and the options of a call.

mod handle;
mod incoming;
pub(crate) mod options;
pub(crate) mod outbound;
mod outgoing;
mod pending;
mod shape;

pub use handle::Client;
