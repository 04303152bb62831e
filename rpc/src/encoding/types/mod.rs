//! Implements [`Value`](super::Value) for the types of the language, of the standard library and of a few other crates.

mod foreign;
mod list;
mod map;
mod option;
mod pointer;
mod scalar;
#[cfg(feature = "iroh")]
mod ticket;
mod time;
mod wrapped;

pub(crate) use map::Entries;
pub(crate) use option::Optional;
pub(crate) use scalar::{SLICE, SLICED, cast};
