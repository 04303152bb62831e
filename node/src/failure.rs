//! [`Failure`]: the error of commands and of a starting node.

use std::{error::Error, io};

use blixard_rpc::Status;

/// Reason why a node cannot run, or why a command has failed. Its text is meant for an operator.
pub type Failure = Box<dyn Error + Send + Sync>;

/// Tells the caller what has failed, and why. With `?` alone, the reason would stay in the node's log.
pub(crate) fn reported(what: &str, error: io::Error) -> Status {
    let status = Status::from(error);
    Status::new(status.code(), format!("{what}: {}", status.message()))
}

pub(crate) fn unreadable_store(error: io::Error) -> Status {
    reported("the store cannot be read", error)
}
