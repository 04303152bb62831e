//! Keeps the repair of a sick cluster from losing machines or the access to the cluster.

mod files;
mod folder;
mod guards;
mod removal;

pub(super) use files::admit;
pub(crate) use files::{admit_admins, find_moved_members, repaired_name};
pub(crate) use folder::OwnFolder;
pub(super) use guards::check_authority;
pub(crate) use guards::{check_departure, check_empty};
pub(super) use removal::verdict;
pub(crate) use removal::watch_removal;
