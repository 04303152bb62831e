#![doc = include_str!("../README.md")]

mod builder;
mod error;
mod locations;
mod names;
mod output;
mod sources;
mod traits;

pub use builder::{Builder, compile};
pub use error::Error;
pub use prost_build;
// Shared with the command line, and not part of the stable API.
#[doc(hidden)]
pub use sources::Sources;
