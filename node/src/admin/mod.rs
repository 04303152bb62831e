//! The commands of an administrator that create, inspect and change nodes and clusters.

pub(crate) mod address;
pub(crate) mod authority;
pub mod check;
mod client_folder;
mod control;
mod current;
pub mod files;
mod host_address;
mod host_names;
pub(crate) mod hosts;
pub mod init;
pub mod install;
pub mod join;
pub mod last_copy;
pub mod member;
pub mod recover;
pub mod repair;
pub mod status;
mod template;
pub mod transport;

pub use client_folder::default_folder;
