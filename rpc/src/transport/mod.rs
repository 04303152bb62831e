//! Transports that carry calls. Each transport is a separate module, and they do not depend on each other.

#[cfg(feature = "grpc")]
pub mod grpc;
#[cfg(feature = "iroh")]
pub mod iroh;
mod memory;
mod oneway;
#[cfg(test)]
mod tests;

pub use memory::Memory;
