//! The authority of a cluster, and the keys and certificates of nodes and clients.

pub mod authority;
mod holder;
mod identity;
mod x509;

pub(crate) use holder::{Holder, is_current};
pub use identity::{Renewal, Renewed, create, renew};
