//! Files of a member's data folder: databases whose changes can be discarded, the detection of
//! outdated files, and writes that wait while the disk is full.

mod database_file;
mod mark;
mod origin;
mod page_sums;
mod simulated;
mod space;

pub(super) use database_file::DatabaseFile;
pub(super) use mark::Mark;
pub(super) use origin::Origin;
pub(super) use space::{Space, is_full};
