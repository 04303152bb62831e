//! The builders and handles of [`serve`](crate::serve) and [`connect`](crate::connect). The [guide](crate::guide::connecting) explains keys, tickets and restarts.

pub(crate) mod client;
#[cfg(feature = "iroh")]
mod endpoint;
#[cfg(feature = "iroh")]
mod own_calls;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) mod serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod serving;

pub use client::{Connecting, Target};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use serve::Serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use serving::Serving;

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use crate::platform::Signals;
#[cfg(feature = "iroh")]
pub use crate::runner::key::{load_or_create_key, replace_ticket};
