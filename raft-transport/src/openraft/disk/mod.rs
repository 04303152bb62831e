//! Files of a member's data folder: databases whose changes can be discarded, and writes that wait while the disk is full.

mod database_file;
mod origin;
mod rewrites;
mod space;

pub(super) use database_file::DatabaseFile;
pub(super) use origin::Origin;
pub(super) use space::{Space, is_full};
