//! [`Counts`]: the progress of calls, which shows without a probe that a destination is alive.

/// Numbers of calls to one destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) begun: u64,
    /// Calls that ended with an answer that only the peer can have sent.
    pub(crate) answered: u64,
    /// Calls that were dropped, or that ended with a status that may have originated on this side of the connection.
    pub(crate) unanswered: u64,
}

impl Counts {
    pub(crate) const fn waiting(self) -> u64 {
        self.begun
            .saturating_sub(self.answered)
            .saturating_sub(self.unanswered)
    }
}
