//! Reads configurations from TOML files and environment variables.

mod error;
mod grpc;
mod key;
#[cfg(feature = "iroh")]
mod network;
mod section;
mod server;
mod settings;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod start;
mod tree;

#[cfg(test)]
mod tests;

pub use error::ConfigError;
pub use grpc::{Compression, GrpcLimits, GrpcSettings, TlsSettings, WebOrigins};
pub use server::ServerConfig;
pub use settings::{IrohSettings, Relays, RunnerConfig};
