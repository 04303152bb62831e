//! The members of the cluster as a running node sees them: admission, roles and connections.

pub mod admission;
pub mod admission_store;
mod departure;
pub mod dialler;
pub mod directory;
pub mod enter;
pub mod gate;
mod host;
pub mod introduce;
pub mod peers;
mod revoked;
pub mod token;
pub mod tokens;

pub(crate) use departure::Departure;
pub use host::{ClusterHost, Parts};
