//! Connects the transports to the network of a simulation. Other code reaches this folder through the macro `simulated!`.

#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "iroh")]
mod iroh;

#[cfg(feature = "iroh")]
pub(crate) use self::iroh::{SimulatedPort, dialler};
