//! Starts servers and clients with one expression each. The [guide](crate::guide::connecting) explains keys, tickets and restarts.

mod connect;
#[cfg(feature = "iroh")]
mod endpoint;
#[cfg(feature = "iroh")]
mod key;
#[cfg(feature = "iroh")]
mod serve;
#[cfg(feature = "iroh")]
mod signal;

pub use connect::{ConnectClient, Connecting, connect};
#[cfg(feature = "iroh")]
pub use endpoint::{RELAY_TIMEOUT, Reach};
#[cfg(feature = "iroh")]
pub use key::load_or_create_key;
#[cfg(feature = "iroh")]
pub use serve::{Serve, Serving, serve};
#[cfg(feature = "iroh")]
pub use signal::Signals;
