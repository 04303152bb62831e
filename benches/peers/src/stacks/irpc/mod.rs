//! irpc over iroh, as in its examples: small calls are answered by the task that reads them, and each call that waits has its own task.

mod bench;
mod connection;
pub(crate) mod width;

pub(crate) use self::bench::Irpc;
