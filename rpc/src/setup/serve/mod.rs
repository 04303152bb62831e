//! Starts and stops servers.
//!
//! ```text
//! Serve --------.
//!                >-- ServerPlan --bind--> ServiceRunner --start--> Serving
//! ServerConfig -'    settings             open sockets             servers
//! ```

mod address;
mod builder;
mod error;
mod gates;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "iroh")]
mod iroh;
#[cfg(feature = "monitor")]
mod monitor;
#[cfg(feature = "iroh")]
mod own_calls;
mod plan;
mod running;
mod servers;
mod service_runner;
mod serving;

#[cfg(all(feature = "config", feature = "iroh"))]
pub(super) use self::iroh::IrohPlan;

pub use builder::{Serve, serve};
#[cfg(feature = "config")]
pub(super) use error::BindError;
#[cfg(feature = "monitor")]
pub use monitor::Monitor;
#[cfg(feature = "config")]
pub(super) use plan::ServerPlan;
pub use running::Running;
pub use service_runner::ServiceRunner;
pub use serving::Serving;
