//! Services and conversions for tools that were not compiled with the types of a server.

pub mod inspect;
pub mod reflection;
#[cfg(feature = "transcode")]
pub mod transcode;
