//! [`BindError`]: the reason why a plan cannot be bound.

use crate::message::Status;

/// The reason why a plan cannot be bound.
pub(crate) struct BindError {
    /// The key with which a configuration file sets the cause.
    #[cfg_attr(
        not(feature = "config"),
        allow(dead_code, reason = "only files have keys")
    )]
    pub(crate) key: Option<&'static str>,
    pub(crate) status: Status,
}

impl BindError {
    pub(super) const fn of(key: &'static str, status: Status) -> Self {
        Self {
            key: Some(key),
            status,
        }
    }
}

impl From<Status> for BindError {
    fn from(status: Status) -> Self {
        Self { key: None, status }
    }
}
