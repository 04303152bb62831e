//! Starts servers and clients with one expression each. The [guide](crate::guide::connecting) explains keys, tickets and restarts.

#[cfg(any(feature = "iroh", feature = "grpc"))]
mod address;
mod client;
#[cfg(feature = "iroh")]
mod endpoint;
#[cfg(feature = "iroh")]
mod key;
#[cfg(feature = "grpc")]
mod over_grpc;
#[cfg(feature = "iroh")]
mod over_iroh;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod serving;

pub use client::{ConnectClient, Connecting, Group, connect};
#[cfg(feature = "iroh")]
pub use key::load_or_create_key;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use serve::{Serve, serve};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use serving::Serving;

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use crate::platform::Signals;
#[cfg(feature = "iroh")]
pub use crate::transport::iroh::{RELAY_TIMEOUT, Reach};
