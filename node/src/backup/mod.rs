//! The commands that create, verify and restore backups.

mod create;
mod recreate;
pub mod restore;

pub use create::{DEFAULT_RATE, Nodes, create, verify};

pub use recreate::{forget, recreate};
