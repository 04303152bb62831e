//! The subcommands of `blixard` that this crate implements.

mod member;
mod node;

pub use member::MemberCommand;
pub use node::{Backup, ClusterFolder, NodeCommand, Token};
