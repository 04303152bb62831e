//! Connects to one server or to a group.
#![cfg_attr(
    not(any(feature = "iroh", feature = "grpc")),
    allow(unused, reason = "there is no transport")
)]

mod connect;
mod group;
mod layers;
mod members;
mod settings;
#[cfg(feature = "grpc")]
mod stream;

pub use connect::{ConnectClient, Connecting, connect};
pub use group::Group;
#[cfg(feature = "iroh")]
pub(super) use settings::{Dialler, LocalServer};
