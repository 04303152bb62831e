//! The file of a backup: its format, and the streams that fill it.

pub mod archiver;
mod direct_file;
mod format;
mod omissions;
pub mod provide;

pub use format::{ArchiveWriter, DESCRIPTION, Description, STATE, describe, read};
pub(crate) use format::{OMITTED, RECORDS};
pub(crate) use omissions::Omissions;
