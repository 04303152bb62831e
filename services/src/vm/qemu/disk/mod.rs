//! Disks of QEMU machines: files, base images and overlays.

pub(crate) mod base;

pub(crate) mod image;
pub(crate) mod saved;
pub(crate) mod writable;

pub(crate) use base::{Bases, FindBase, node_name};

pub(crate) use writable::WritableDisks;
