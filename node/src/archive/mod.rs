//! The file of a backup: its format, and the streams that fill it.

pub mod archiver;
mod direct_file;
pub(crate) mod fingerprints;
mod format;
mod omissions;
pub mod provide;
mod sink;

pub use format::{ArchiveWriter, DESCRIPTION, Description, STATE, describe, read};
pub(crate) use format::{OMITTED, RECORDS, RESTORED, RESTORING};
pub(crate) use omissions::Omissions;
