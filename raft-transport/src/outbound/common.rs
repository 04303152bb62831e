//! Functions that calls, streams and uploads to a member share.

use std::{sync::atomic::Ordering, time::Duration};

use blixard_rpc::{CallOptions, Channel, Code, Result, Status, runner::Transport};
use blixard_services::raft::{RaftClient, RaftMessage};

use crate::{
    class::{Class, Purpose},
    error::SendError,
    health::Failure,
    member::INSECURE_SENDER,
    state::{PeerState, TransportState},
};

/// Time limit for opening a stream, including the connection attempt.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a client for calls of this class to the member, in the current mode.
///
/// # Errors
/// Returns `UNAVAILABLE` if the member has no address for the mode, or if its state is outdated.
pub(crate) fn client(
    shared: &TransportState,
    state: &PeerState,
    class: Class,
) -> Result<RaftClient<Channel>> {
    let channel = channel(shared, state, class.purpose())?;
    // The client sets the priority because a context without one would raise the priority of snapshots.
    let mut options = CallOptions::new().priority(class.priority());
    if shared.config.insecure {
        options = options.metadata(INSECURE_SENDER, shared.config.id.to_string());
    }
    Ok(RaftClient::new(channel).with(options))
}

/// Returns the channel of [`client`].
pub(crate) fn channel(
    shared: &TransportState,
    state: &PeerState,
    purpose: Purpose,
) -> Result<Channel> {
    if state.ended.load(Ordering::Acquire) {
        return Err(outdated(state));
    }
    state.link(purpose).channel(shared.mode())
}

/// Returns the error for an outdated handle. A connection that such a handle opens would stay open without a user.
pub(crate) fn outdated(state: &PeerState) -> Status {
    Status::unavailable(format!(
        "member {} was removed, or its address or identity has changed: request a new `Peer` from the transport",
        state.id()
    ))
    .with_not_accepted()
}

/// Classifies a failed call for the health of the member. Returns `None` if the status shows that the member is running.
pub(crate) fn failure(status: &Status) -> Option<Failure> {
    match (status.code(), status.was_accepted()) {
        (Code::Unavailable, false) => Some(Failure::Dial),
        (Code::Unavailable | Code::Cancelled, _) => Some(Failure::Cut),
        (Code::DeadlineExceeded, _) => Some(Failure::Silence),
        _ => None,
    }
}

/// Checks the payload size of a message.
///
/// # Errors
/// Returns an error if the payload exceeds the limit of the class.
pub(crate) fn check_size(class: Class, message: &RaftMessage) -> Result<(), SendError> {
    let (bytes, max) = (message.payload.len(), class.max_payload_bytes());
    if bytes <= max {
        return Ok(());
    }
    Err(SendError::Failed(
        Status::invalid_argument(format!(
            "a payload of {bytes} bytes exceeds the limit of {max} bytes in the class {class}: configure the engine to send fewer entries per request"
        ))
        .with_not_accepted(),
    ))
}

/// Returns the interval between checks of an open stream.
pub(crate) fn check_interval(shared: &TransportState) -> Duration {
    (shared.config.suspect_after / 4).clamp(Duration::from_millis(10), Duration::from_millis(500))
}

/// Returns whether the transport for new calls has changed since the stream was opened.
pub(crate) fn route_changed(route: &mut Option<Transport>, now: Option<Transport>) -> bool {
    match (*route, now) {
        (Some(then), Some(now)) => then != now,
        (None, _) => {
            *route = now;
            false
        }
        (Some(_), None) => false,
    }
}
