#![doc = include_str!("../README.md")]

mod builder;
mod error;
mod locations;
mod output;
mod traits;

pub use builder::{Builder, compile};
pub use error::Error;
pub use prost_build;
