//! [`Failure`]: the error of commands and of a starting node.

use std::error::Error;

/// Reason why a node cannot run, or why a command has failed. Its text is meant for an operator.
pub type Failure = Box<dyn Error + Send + Sync>;
