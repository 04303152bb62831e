//! [`Departure`]: the ways in which a host leaves the cluster.

use blixard_rpc::{BoxFuture, CallOptions, Result, call::Request};

/// The way in which a host leaves. The request of `Remove` has no field for it, so it travels as
/// metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The cluster must lose nothing with the host.
    #[default]
    Orderly,
    /// The host keeps its machines.
    Forced,
    /// Another host takes the id, with a token that an administrator has created for that.
    Replaced,
    /// The host is gone, and its machines are about to be given up.
    Lost,
}

/// Checks on the leader that the member with this id may leave.
pub(super) type Guard = dyn Fn(u64, Departure) -> BoxFuture<'static, Result<()>> + Send + Sync;

impl Departure {
    pub(super) fn of(request: &Request) -> Self {
        match request.metadata.get(KEY) {
            Some("force") => Self::Forced,
            Some("lost") => Self::Lost,
            _ => Self::Orderly,
        }
    }

    pub(crate) fn options(self) -> CallOptions {
        match self {
            Self::Orderly | Self::Replaced => CallOptions::new(),
            Self::Forced => CallOptions::new().metadata(KEY, "force"),
            Self::Lost => CallOptions::new().metadata(KEY, "lost"),
        }
    }
}

const KEY: &str = "blixard-removal";
