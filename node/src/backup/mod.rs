//! The commands that create, verify and restore backups.

mod create;
mod disk_files;
mod files;
mod machine;
mod recreate;
pub mod restore;
mod saved;

pub use create::{DEFAULT_RATE, Nodes, create, verify};
pub use disk_files::DiskFiles;
pub use machine::RestoreMachine;
pub use recreate::{forget, recreate};
