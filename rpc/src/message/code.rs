//! [`Code`]: the status codes of gRPC.

use std::fmt;

/// Outcome of a call. The numbers and meanings are those of the [gRPC status
/// codes](https://grpc.github.io/grpc/core/md_doc_statuscodes.html).
///
/// # Examples
/// ```
/// use blixard_rpc::{Code, Status};
///
/// let code = Status::not_found("there is no order 7").code();
/// assert_eq!(code, Code::NotFound);
/// assert_eq!((code.number(), code.name()), (5, "NOT_FOUND"));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Code {
    /// The call succeeded.
    Ok = 0,
    /// The caller cancelled the call, typically by dropping its future.
    Cancelled = 1,
    /// An error without a more specific code, such as the panic of a handler.
    Unknown = 2,
    /// The argument is invalid, independently of the state of the system.
    InvalidArgument = 3,
    /// The deadline passed before the call ended. The call may have taken effect.
    DeadlineExceeded = 4,
    /// The requested item does not exist.
    NotFound = 5,
    /// The item to be created already exists.
    AlreadyExists = 6,
    /// The caller is authenticated but has no permission for this call.
    PermissionDenied = 7,
    /// A limit was reached, such as a quota, the size of a message or the number of calls in flight.
    ResourceExhausted = 8,
    /// The system is not in the state that the call requires. Do not retry before the state has changed.
    FailedPrecondition = 9,
    /// The call conflicted with a concurrent call. Retry at a higher level, such as the whole transaction.
    Aborted = 10,
    /// The argument is outside the valid range.
    OutOfRange = 11,
    /// The method does not exist or is not supported by this server.
    Unimplemented = 12,
    /// An invariant was broken, such as a message that cannot be decoded.
    Internal = 13,
    /// The service cannot be reached at the moment. Retry with back-off.
    Unavailable = 14,
    /// Data was lost or corrupted permanently.
    DataLoss = 15,
    /// The caller has no valid credentials.
    Unauthenticated = 16,
}

impl Code {
    /// All codes, ordered by number.
    pub const ALL: [Self; 17] = [
        Self::Ok,
        Self::Cancelled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// Returns the code with this number, or [`Code::Unknown`] if gRPC does not define the number.
    #[must_use]
    pub fn from_number(number: u32) -> Self {
        usize::try_from(number)
            .ok()
            .and_then(|index| Self::ALL.get(index).copied())
            .unwrap_or(Self::Unknown)
    }

    /// Returns the number that is sent on the wire, 0 to 16.
    #[must_use]
    pub const fn number(self) -> u32 {
        self as u32
    }

    /// Returns the code of calls whose connection has failed with this code. It is kept if a further attempt
    /// would not change it.
    pub(crate) const fn of_connection(self) -> Self {
        match self {
            Self::PermissionDenied
            | Self::Unauthenticated
            | Self::InvalidArgument
            | Self::ResourceExhausted
            | Self::FailedPrecondition => self,
            _ => Self::Unavailable,
        }
    }

    /// Returns the name in the spelling of the gRPC documents, such as `NOT_FOUND`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Cancelled => "CANCELLED",
            Self::Unknown => "UNKNOWN",
            Self::InvalidArgument => "INVALID_ARGUMENT",
            Self::DeadlineExceeded => "DEADLINE_EXCEEDED",
            Self::NotFound => "NOT_FOUND",
            Self::AlreadyExists => "ALREADY_EXISTS",
            Self::PermissionDenied => "PERMISSION_DENIED",
            Self::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Self::FailedPrecondition => "FAILED_PRECONDITION",
            Self::Aborted => "ABORTED",
            Self::OutOfRange => "OUT_OF_RANGE",
            Self::Unimplemented => "UNIMPLEMENTED",
            Self::Internal => "INTERNAL",
            Self::Unavailable => "UNAVAILABLE",
            Self::DataLoss => "DATA_LOSS",
            Self::Unauthenticated => "UNAUTHENTICATED",
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_numbers_convert_both_ways() {
        for code in Code::ALL {
            assert_eq!(Code::from_number(code.number()), code);
        }
        assert_eq!(Code::from_number(17), Code::Unknown);
        assert_eq!(Code::from_number(u32::MAX), Code::Unknown);
    }
}
