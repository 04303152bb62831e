//! Storage of images on this node: the records, the content, and the limits of the disk space.
//!
//! - Names map to hashes of immutable content. A call describes the requested state, so that repeating the call has no further effect.
//! - The records determine which content stays on disk. Content that neither a record nor a running call names is deleted, at the latest
//!   when the node starts again after a crash.
//! - Content is recorded as incomplete before its first piece arrives, and as complete after it is synced. After a crash, the pieces on
//!   disk are found by verifying their hashes.
//! - The store has its own copy of each shared file, and compares a content with its hash before a machine uses it. A file that an
//!   earlier release has shared in place is copied in the background, and is used while its inode, length and times are unchanged.
//! - The space for a whole image is reserved before its first piece arrives. Images that a machine uses or that are being transferred are not evicted, and neither is a copy that no other node has verified.

mod deletion;
mod eviction;
mod import;
mod in_use;

mod records;
mod room;
mod set_aside;
mod stamp;
mod store;
mod upkeep;
mod verdict;
mod verify;

pub(crate) use in_use::STAYS_FOR;
pub(super) use records::{Blob, Here, Known, Name, Shared};
pub(super) use room::Spare;
pub(super) use set_aside::{label_of, name_in};
pub(super) use stamp::Stamp;
pub(super) use store::{ImageStore, blocking, now};
