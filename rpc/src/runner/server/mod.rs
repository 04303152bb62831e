//! Starts and stops servers.
//!
//! ```text
//! Serve --------.
//!                >-- ServerPlan --bind--> ServiceRunner --start--> Running (within Serving)
//! ServerConfig -'    settings             open sockets             servers
//! ```

mod address;
#[cfg(feature = "iroh")]
mod endpoint;
mod error;
mod gates;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "iroh")]
mod iroh;
#[cfg(feature = "iroh")]
pub(crate) mod key;
#[cfg(feature = "monitor")]
mod monitor;
mod plan;
mod running;
mod service_runner;

#[cfg(all(feature = "config", feature = "iroh"))]
pub(super) use self::iroh::IrohPlan;

#[cfg(feature = "iroh")]
pub(crate) use endpoint::{Identity, Lookups, Sockets, bind};
#[cfg(feature = "config")]
pub(super) use error::BindError;
#[cfg(feature = "monitor")]
pub use monitor::Monitor;
pub(crate) use plan::ServerPlan;
pub use running::Running;
pub use service_runner::ServiceRunner;
