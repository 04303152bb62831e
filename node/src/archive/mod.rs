//! The file of a backup: its format, and the streams that fill it.

pub(crate) mod archiver;
mod direct_file;
pub(crate) mod fingerprints;
mod format;
mod omissions;
pub(crate) mod provide;
mod sink;

pub(crate) use format::{ArchiveWriter, DESCRIPTION, Description, STATE, describe, read};
pub(crate) use format::{IMAGES, check_path, file_path, image_path};
pub(crate) use format::{OMITTED, RECORDS, RESTORED, RESTORING};
pub(crate) use omissions::{Omissions, report};
