//! The commands of an administrator that create, inspect and change nodes and clusters.

pub mod check;
mod client_folder;
pub mod files;
pub mod init;
pub mod install;
pub mod join;
pub mod member;
pub mod recover;
pub mod status;
mod template;

pub use client_folder::default_folder;
