//! The builders and handles of [`serve`](crate::serve) and [`connect`](crate::connect). The [guide](crate::guide::connecting) explains keys, tickets and restarts.

#[cfg(feature = "config")]
pub(crate) mod config;
pub(crate) mod connect;
#[cfg(feature = "mdns")]
pub(crate) mod discovery;
#[cfg(feature = "iroh")]
mod endpoint;
pub(crate) mod migration;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) mod serve;

pub use connect::{Connecting, Target};
#[cfg(feature = "iroh")]
pub use endpoint::{load_or_create_key, replace_ticket};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use serve::{Serve, Serving};

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use crate::platform::Signals;
