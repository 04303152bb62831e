#![doc = include_str!("../README.md")]

mod attributes;
mod builder;
mod derives;
mod editions;
mod error;
mod existing;
mod file;
mod linkable;
mod locations;
mod merge;
mod names;
mod options;
mod output;
mod redact;
mod schema;
mod sources;
mod text;
mod traits;

pub use builder::{Builder, compile};
pub use error::Error;
pub use prost_build;
// Shared with the command line, and not part of the stable API.
#[doc(hidden)]
pub use {file::SchemaFile, sources::Sources};
