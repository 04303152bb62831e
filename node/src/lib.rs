//! A node of a cluster: all Blixard services in one process, over gRPC, iroh or both, configured by a TOML file.
//!
//! `cargo run --release --example node` starts a cluster of three nodes and prints its status. `-- init demo` creates
//! the keys, certificates and configuration files of three nodes on this machine, and prints the next steps.
//!
//! The modules are public for the program `blixard` and for tests. Other programs call a node through
//! `blixard-services`.
//!
//! Start reading in [`node`], which opens the services and connects them. [`config`] describes the configuration
//! file.

pub mod admin;
pub mod archive;
pub mod backup;
pub mod certificates;
pub mod cluster;
pub mod command;
pub mod config;
pub mod control;
mod disabled;
mod durable;
mod failure;
mod folders;
mod generation;
pub mod layout;
pub mod monitor;
pub mod node;
mod output;
mod program;
mod quoted;
mod relays;
pub mod replica;
pub mod show;
pub mod store;
mod systemd;

pub use failure::Failure;
pub use program::{READY, VERSION};

// Released programs import these modules from the root.
#[doc(hidden)]
pub use self::{
    admin::{check, files, init, install, join, member, recover, status},
    archive::{archiver, provide},
    backup::restore,
    certificates::authority,
    cluster::{
        admission, admission_store, dialler, directory, enter, gate, introduce, peers, token,
        tokens,
    },
    config::{external, log},
    monitor::{carried, metrics, page},
    store::kv,
};
