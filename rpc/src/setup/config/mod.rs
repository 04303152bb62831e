//! Reads the settings of a server from a TOML file and from environment variables.
#![cfg_attr(
    not(all(
        feature = "iroh",
        feature = "grpc-compression",
        feature = "grpc-tls",
        feature = "grpc-web"
    )),
    allow(dead_code, reason = "a file has the keys of all features")
)]

mod error;
mod file;
mod grpc;
mod migration;
mod network;
mod roles;
mod server;
mod value;

#[cfg(test)]
mod tests;

pub use error::ConfigError;
pub use file::TomlFile;
pub use grpc::TlsSettings;
pub use server::ServerConfig;
