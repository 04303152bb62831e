//! Everything that is sent to a member: calls, append streams, one-way messages and snapshots.

mod append;
mod common;
mod messages;
mod snapshot;

pub use append::Appends;
pub(crate) use append::open as append;
pub(crate) use common::{channel, check_size, client, failure, outdated};
pub(crate) use messages::push;
pub(crate) use snapshot::send as upload;
