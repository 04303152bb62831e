//! Transports that carry calls: iroh, gRPC with local sockets and web routes, and memory.

#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
mod credentials;
#[cfg(feature = "grpc")]
pub mod grpc;
#[cfg(feature = "iroh")]
pub mod iroh;
pub(crate) mod link;
#[cfg(feature = "grpc")]
pub(crate) mod local;
mod member;
pub(crate) mod memory;
mod oneway;
#[cfg(feature = "testing")]
pub(crate) mod simulated;
#[cfg(feature = "iroh")]
mod sockets;
#[cfg(feature = "grpc")]
pub(crate) mod stream;
#[cfg(feature = "grpc-web")]
pub(crate) mod web;

#[cfg(test)]
mod tests;

pub(crate) use member::Member;
#[cfg(feature = "iroh")]
pub(crate) use sockets::{ClosePort, Dial, Port, SystemPort};
