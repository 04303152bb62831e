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
mod target;

pub use connect::{ConnectClient, Connecting, connect};
pub use group::Group;
pub use target::Target;
#[cfg(feature = "iroh")]
pub(super) use {connect::shared_pool, settings::LocalServer};
