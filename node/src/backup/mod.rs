//! The commands that create, verify and restore backups.

mod create;
pub mod restore;

pub use create::{DEFAULT_RATE, Nodes, create, verify};
