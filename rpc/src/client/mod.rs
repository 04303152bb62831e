//! The client side above the transports: the base of generated clients, the shapes of calls, the options of a call, and pools of connections.

mod handle;
mod incoming;
mod oneway;
pub(crate) mod options;
pub(crate) mod outbound;
mod outgoing;
mod pending;
pub(crate) mod pool;
mod shape;

pub use handle::Client;
