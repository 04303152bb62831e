//! Transports that carry calls. Each transport is a separate module, and they do not depend on each other.

#[cfg(feature = "grpc")]
pub mod grpc;
#[cfg(feature = "iroh")]
pub mod iroh;
mod member;
pub(crate) mod memory;
#[cfg(feature = "iroh")]
mod sockets;

#[cfg(test)]
mod tests;

pub(crate) use member::Member;
#[cfg(all(feature = "iroh", feature = "testing"))]
pub(crate) use sockets::SimulatedPort;
#[cfg(feature = "iroh")]
pub(crate) use sockets::{ClosePort, Dial, Port, SystemPort};
