//! [`Quic`]: the operations that serving needs beyond a [`Link`], on a real or a simulated connection.

use std::time::Duration;

use crate::{
    server::peers::Traffic,
    transport::link::{Broken, CloseCode, Link},
};

/// A connection that can carry calls in both directions.
pub(super) trait Quic: Link {
    /// Prepares an accepted connection for `max_calls` calls in flight.
    fn serving(self, max_calls: u32, max_silence: Option<Duration>) -> Self;

    /// Returns the handle for calls in the other direction. `max_calls` is set if this side serves them.
    fn reversed(&self, max_calls: Option<u32>) -> Self;

    /// Closes the connection with a code that [`CloseCode`] does not have.
    fn close_with(&self, code: u32, reason: &str);

    /// Returns the reason why the connection has ended.
    fn end_reason(&self) -> String;

    /// Records the interval of the keep-alives.
    fn kept_alive(self, interval: Duration) -> Self;

    fn traffic(&self) -> Traffic;
}

/// Describes the end of a connection that this side has not closed.
pub(super) fn explain_end(broken: &Broken, is_server: bool) -> String {
    let regular = [CloseCode::Done, CloseCode::Drained].map(|code| code as u64);
    match broken {
        Broken::Closed(code, _) if is_server && regular.contains(code) => {
            "the peer closed the connection".to_owned()
        }
        broken => broken.to_string(),
    }
}
