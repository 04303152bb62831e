//! `node repair`: changes the files on a node's own host, when no leader or administrator can.
//!
//! Each command replaces one file atomically, and never writes to the replicated data. The node
//! applies the file, and a leader makes the change permanent.

mod addresses;
mod administrator;
mod command;
mod edit;

pub use command::Repair;
