//! Converts between [`Status`] and the general errors of Rust programs: those of `io`, of anyhow, and boxed ones.
//!
//! Their texts were not written for callers, and may contain paths, queries and passwords. The statuses are therefore private.

use std::{
    any::Any,
    error::Error,
    io::{self, ErrorKind},
};

use crate::message::{Code, Status, causes};

impl Status {
    /// Converts the error that a handler has returned. A method that declares `io::Error` also sends its kind.
    #[cold]
    pub(crate) fn of_error<E: Into<Self> + 'static>(error: E) -> Self {
        let kind = (&error as &dyn Any).downcast_ref().map(io::Error::kind);
        let mut status = error.into().arrived();
        if let Some(kind) = kind {
            // The name of a kind is a valid value.
            let _ = status.metadata_mut().insert(KIND_KEY, format!("{kind:?}"));
        }
        status
    }
}

/// The code depends on the kind of the error: `NOT_FOUND` and `ALREADY_EXISTS` are kept, a connection that failed is `UNAVAILABLE`, a full
/// disk or quota is `RESOURCE_EXHAUSTED`, and a timeout is `DEADLINE_EXCEEDED`. All others are `INTERNAL`, because they say nothing about the
/// caller: a server that may not read its own file has not refused the caller. A `Status` inside of the error is returned unchanged.
///
/// The text of the error is the message in this process. A caller receives an identifier of that text in the server's log instead.
impl From<io::Error> for Status {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| {
            Self::new(code_of(error.kind()), error.to_string())
                .into_private()
                .with_source(error)
        })
    }
}

/// The error contains the status. It has the kind of the handler's `io::Error`, and otherwise the kind that is closest to the code.
impl From<Status> for io::Error {
    fn from(status: Status) -> Self {
        let sent = status.metadata().get(KIND_KEY);
        let sent = sent.and_then(|name| KINDS.iter().find(|it| format!("{it:?}") == name));
        Self::new(
            sent.copied().unwrap_or_else(|| kind_of(status.code())),
            status,
        )
    }
}

/// The first `Status` or `io::Error` among the causes determines the code, which is otherwise `UNKNOWN`. A boxed `Status` is returned unchanged.
///
/// In this process, the message is the text of the outermost error, and its causes are the source. A caller receives an identifier of these
/// texts in the server's log instead.
impl From<Box<dyn Error + Send + Sync>> for Status {
    fn from(error: Box<dyn Error + Send + Sync>) -> Self {
        let error = match error.downcast::<Self>() {
            Ok(status) => return *status,
            Err(error) => error,
        };
        let error = match error.downcast::<io::Error>() {
            Ok(error) => return Self::from(*error),
            Err(error) => error,
        };
        let code = |it: &(dyn Error + 'static)| match it.downcast_ref::<io::Error>() {
            Some(io) => Some(
                io.get_ref()
                    .and_then(|it| it.downcast_ref())
                    .map_or_else(|| code_of(io.kind()), Self::code),
            ),
            None => it.downcast_ref().map(Self::code),
        };
        let code = causes(&*error).find_map(code);
        Self::new(code.unwrap_or(Code::Unknown), error.to_string())
            .into_private()
            .with_source(error)
    }
}

/// Converts like a boxed error: a caller receives neither its text nor its contexts, unless a context is a `Status`.
impl From<anyhow::Error> for Status {
    fn from(error: anyhow::Error) -> Self {
        // A context is not among the causes.
        if let Some(context) = error.downcast_ref::<Self>()
            && !error.chain().any(|it| it.is::<Self>())
        {
            return context.clone().with_source(error);
        }
        // The other conversions to a box hide the type of the outermost error.
        error
            .reallocate_into_boxed_dyn_error_without_backtrace()
            .into()
    }
}

const fn code_of(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::TimedOut => Code::DeadlineExceeded,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Code::ResourceExhausted,
        ErrorKind::ConnectionRefused
        | ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::NotConnected
        | ErrorKind::HostUnreachable
        | ErrorKind::NetworkUnreachable
        | ErrorKind::NetworkDown => Code::Unavailable,
        _ => Code::Internal,
    }
}

const fn kind_of(code: Code) -> ErrorKind {
    match code {
        Code::NotFound => ErrorKind::NotFound,
        Code::AlreadyExists => ErrorKind::AlreadyExists,
        Code::DeadlineExceeded => ErrorKind::TimedOut,
        Code::InvalidArgument => ErrorKind::InvalidInput,
        Code::PermissionDenied | Code::Unauthenticated => ErrorKind::PermissionDenied,
        Code::Unavailable => ErrorKind::NotConnected,
        Code::Unimplemented => ErrorKind::Unsupported,
        _ => ErrorKind::Other,
    }
}

/// Key of the trailing metadata that names the kind of an `io::Error`.
const KIND_KEY: &str = "io-error-kind";

macro_rules! kinds {
    ($($name:ident)*) => { &[$(ErrorKind::$name),*] };
}

/// The kinds that a program can name.
const KINDS: &[ErrorKind] = kinds! {
    AddrInUse AddrNotAvailable AlreadyExists ArgumentListTooLong BrokenPipe ConnectionAborted ConnectionRefused ConnectionReset
    CrossesDevices Deadlock DirectoryNotEmpty ExecutableFileBusy FileTooLarge HostUnreachable Interrupted InvalidData InvalidFilename
    InvalidInput IsADirectory NetworkDown NetworkUnreachable NotADirectory NotConnected NotFound NotSeekable Other OutOfMemory
    PermissionDenied QuotaExceeded ReadOnlyFilesystem ResourceBusy StaleNetworkFileHandle StorageFull TimedOut TooManyLinks
    UnexpectedEof Unsupported WouldBlock WriteZero
};
