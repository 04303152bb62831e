//! [`Wait`]: whether a call waits for a server that cannot be reached.

use std::time::Duration;

/// Decides which channel on the way of a call waits for the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    /// The call fails if no connection can be opened.
    #[default]
    No,
    /// The next channel that has no connection keeps the call until its deadline.
    Yes,
    /// A channel above keeps sending the call, and must learn of each failed attempt.
    Above,
}

impl Wait {
    /// Minimum time between two attempts of a waiting call.
    pub(crate) const PAUSE: Duration = Duration::from_millis(100);

    /// Maximum back-off between attempts to connect while a call waits. A longer one could pass the
    /// deadline although the server is back.
    pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(1);

    /// Returns whether the caller has to wait for the server. The channels below then do not.
    pub(crate) fn take_over(&mut self) -> bool {
        let waits = *self == Self::Yes;
        if waits {
            *self = Self::Above;
        }
        waits
    }
}
