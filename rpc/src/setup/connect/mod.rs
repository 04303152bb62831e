//! Connects to one server or to a group.
#![cfg_attr(
    not(any(feature = "iroh", feature = "grpc")),
    allow(unused, reason = "there is no transport")
)]

mod address;
mod builder;
mod group;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "iroh")]
mod iroh;
mod layers;
mod members;
mod settings;
#[cfg(feature = "grpc")]
mod stream;
mod target;

#[cfg(feature = "iroh")]
pub(super) use self::iroh::LocalServer;
#[cfg(feature = "iroh")]
pub(super) use builder::shared_pool;
pub use builder::{ConnectClient, Connecting, connect};
pub use group::Group;
pub use target::Target;
