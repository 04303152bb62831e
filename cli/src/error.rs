//! [`Error`]: the reason why a command has failed, and its exit code.

use std::{fmt::Display, path::Path};

use blixard_rpc::{Code, Status};
use serde_json::Value;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) exit: Exit,
    /// Empty if the output of the command contains the reason.
    pub(crate) message: String,
    /// Code of a call that has failed.
    pub(crate) code: Option<Code>,
    /// Decoded details of the status.
    pub(crate) details: Vec<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The reader of the output, such as `head`, needs no more.
    OutputClosed = 0,
    Failed = 1,
    Usage = 2,
    Unreachable = 3,
    Interrupted = 130,
}

impl Error {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
            code: None,
            details: Vec::new(),
        }
    }

    pub(crate) fn silent(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Converts the status with which the library has rejected an argument.
    pub(crate) fn rejected(status: Status) -> Self {
        Self::usage(status.message())
    }

    pub(crate) fn file(verb: &str, path: &Path, cause: impl Display) -> Self {
        Self::usage(format!("cannot {verb} {}: {cause}", path.display()))
    }

    /// Sets the exit code of a failure to connect. A server that refuses the client was reached.
    pub(crate) fn not_connected(mut self) -> Self {
        if !self.code.is_some_and(is_refusal) {
            self.exit = Exit::Unreachable;
        }
        self
    }
}

/// Returns whether the server was reached, and does not accept this client.
pub(crate) const fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated)
}

/// Returns whether a refusal asks for another ticket. Advice about keys would then mislead.
pub(crate) fn is_about_ticket(message: &str) -> bool {
    message.contains("ticket")
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self {
            code: Some(status.code()),
            ..Self::failed(status.message())
        }
    }
}
