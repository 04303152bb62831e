//! A node of a cluster: all Blixard services in one process, over gRPC, iroh or both, configured by a TOML file.
//!
//! This crate is a part of the program `blixard`, and its items may change in any release. Other programs call a node through
//! `blixard-services`.
//!
//! Start reading in [`node`], which opens the services and connects them. [`config`] describes the configuration
//! file.

pub mod admin;
mod archive;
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
mod monitor;
pub mod node;
mod output;
mod program;
mod quoted;
mod relays;
pub mod replica;
pub mod store;
mod systemd;

pub use failure::Failure;
pub use program::{READY, VERSION};
