//! A node of a cluster: all Blixard services in one process, over gRPC, iroh or both, configured by a TOML file.
//!
//! `cargo run --release --example node` starts a cluster of three nodes and prints its status. `-- init demo` creates
//! the keys, certificates and configuration files of three nodes on this machine, and prints the next steps.
//!
//! Start reading in [`node`], which opens the services and connects them. [`config`] describes the configuration
//! file.

pub mod admission;
pub mod admission_store;
pub mod archive;
pub mod archiver;
pub mod authority;
pub mod backup;
pub mod carried;
pub mod certificates;
pub mod check;
mod client_folder;
pub mod cluster;
pub mod command;
pub mod config;
mod config_file;
pub mod dialler;
mod direct_file;
pub mod directory;
mod disabled;
mod durable;
pub mod enter;
pub mod external;
mod failure;
pub mod files;
pub mod gate;
pub mod init;
pub mod install;
pub mod introduce;
mod inventory;
pub mod join;
pub mod kv;
pub mod layout;
pub mod log;
pub mod member;
pub mod metrics;
mod monitor;
pub mod node;
mod omissions;
pub mod page;
pub mod peers;
mod probes;
mod program;
pub mod provide;
mod quoted;
pub mod recover;
pub mod replica;
pub mod restore;
mod revoked;
pub mod show;
pub mod status;
pub mod store;
mod systemd;
mod template;
pub mod token;
pub mod tokens;
mod x509;

pub use failure::Failure;
pub use program::READY;
