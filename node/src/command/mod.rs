//! The commands that the programs `node` and `blixard` share.

mod member;
mod node;

pub use member::MemberCommand;
pub use node::{Backup, ClusterFolder, NodeCommand, Token};

pub use crate::admin::default_folder;
