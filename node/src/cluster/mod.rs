//! The members of the cluster as a running node sees them: admission, roles and connections.

pub(crate) mod admission;
pub(crate) mod admission_store;
mod departure;
pub mod dialler;
pub(crate) mod directory;
pub(crate) mod enter;
pub(crate) mod gate;
pub(crate) mod host;
pub(crate) mod introduce;
pub(crate) mod peers;
mod revoked;
pub mod token;
pub mod tokens;

pub(crate) use departure::Departure;
pub(crate) use host::{ClusterHost, Parts};
