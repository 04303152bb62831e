//! Compares two schemas and finds breaking changes. The module does not access files.

mod breaks;
mod declared;
mod enumeration;
mod field;
mod gaps;
mod index;
mod message;
mod service;
mod sides;
mod standard;
#[cfg(test)]
mod tests;

pub use breaks::{Break, Whom};

use prost_types::FileDescriptorSet;
use sides::Sides;

/// Returns the changes that break programs with the schema `old` when other programs use the schema `new`, sorted by severity.
///
/// Both sets must include their imports. The files of protobuf itself are not compared.
///
/// If `new` comes from [`file_descriptor_set`](blixard_rpc::schema::file_descriptor_set), its Rust types have the rules by which servers
/// refuse added, removed and renamed members. The declarations that allow these are in the comments, so `old` should include its source
/// information. In the types of other `.proto` files, additions and changes of comments are compatible.
#[must_use]
pub fn compare(old: &FileDescriptorSet, new: &FileDescriptorSet) -> Vec<Break> {
    compare_files(old, new, |file| !file.starts_with("google/protobuf/"))
}

/// Compares the files whose names satisfy `own`. Other files only resolve names.
pub(crate) fn compare_files(
    old: &FileDescriptorSet,
    new: &FileDescriptorSet,
    own: impl Fn(&str) -> bool,
) -> Vec<Break> {
    let mut sides = Sides::new(old, new, own, message::pair);
    service::packages(&mut sides);
    service::services(&mut sides);
    message::messages(&mut sides);
    enumeration::enums(&mut sides);
    sides.finish()
}
