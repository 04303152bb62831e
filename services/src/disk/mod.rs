//! Files of disk images: their paths, formats and copies.

mod copy;
mod file;
pub(crate) mod qcow2;

pub(crate) use copy::copy;
pub(crate) use file::{BESIDE, Places, find, hash, header_of_qcow2, is_written};
#[cfg(all(feature = "image-host", unix))]
pub(crate) use {copy::copy_holes, file::header_of_raw};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) use {copy::next_place, file::place};
