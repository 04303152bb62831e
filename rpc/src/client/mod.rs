//! The client side above the transports: the base of generated clients, the shapes of calls, and the options of a call.

mod handle;
mod incoming;
mod options;
mod outbound;
mod outgoing;
mod pending;
mod shape;

pub use handle::Client;
pub use options::{CallOptions, ResponseMetadata};
#[doc(hidden)]
pub use outbound::Outbound;
