//! The commands of an administrator that create, inspect and change nodes and clusters.

pub(crate) mod address;
pub(crate) mod authority;
pub(crate) mod check;
mod client_folder;
pub mod consent;
mod control;
mod current;
pub mod files;
pub(crate) mod guests;
mod host_address;
mod host_names;
pub(crate) mod hosts;
pub mod init;
pub mod install;
pub mod join;
pub mod member;
pub mod recover;
mod release;
pub mod repair;
pub mod status;
mod template;
pub mod transport;

pub use client_folder::default_folder;
