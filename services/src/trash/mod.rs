//! [`Trash`]: the one area in which a node keeps whatever it removes or replaces.
//!
//! ```text
//! ID/                an item: the file `item` with its label, and its other files
//! ID.PROCESS.new/    an item that is not complete yet
//! held/OWNER/ID/     a file that a guest uses; it counts as an item while its path leads elsewhere
//! ```
//!
//! Nothing is moved into the trash. An item gets a second name of each file, or a copy, and appears
//! with one rename. Only then does the caller delete the original, so a crash at any time leaves
//! the data in at least one place. A file on another file system keeps its second name beside the
//! original, and the item has a symbolic link to that name.

mod area;
mod draft;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod held;
mod item;

pub use area::{KEPT_FOR, Trash};
pub(crate) use item::{CONTENT, Label, Stored};
pub use item::{ItemKind, TrashItem};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) use {
    draft::{Draft, place_new},
    held::OpenFiles,
};
