//! [`Bundle`]: the one-way calls that travel in the frame of an earlier one.
//!
//! While the frame of a call waits to be written, the next calls to its method only append their messages. They have no future, no place
//! in a queue and no answer, and share the fate of that first call. So a burst costs little more than its bytes.

use bytes::{Bytes, BytesMut};

use crate::message::{MethodDescriptor, Status, length_prefix::put_length};

/// The frame of a call, in the send queue of its transport.
pub(crate) trait OpenFrame: Send {
    /// Appends a message with its length. Returns false if the frame is no longer the last one in the queue.
    fn append(&self, prefixed: &[u8]) -> bool;
}

pub(super) struct Bundle {
    pub(super) method: &'static MethodDescriptor,
    /// The messages of the further calls, each after its length. They are kept for another attempt.
    messages: BytesMut,
    pub(super) further_calls: u64,
    frame: Option<Box<dyn OpenFrame>>,
    /// Whether the current attempt has the further calls. A server of 0.2.0 takes no bundles.
    is_carried: bool,
}

impl Bundle {
    pub(super) fn new(method: &'static MethodDescriptor) -> Self {
        Self {
            method,
            messages: BytesMut::new(),
            further_calls: 0,
            frame: None,
            is_carried: false,
        }
    }

    /// Adds a call, and returns whether there was room.
    pub(super) fn join(&mut self, message: &[u8]) -> bool {
        let before = self.messages.len();
        let Some(frame) = self
            .frame
            .as_ref()
            .filter(|_| before + message.len() <= MAX_BUNDLE_BYTES)
        else {
            return false;
        };
        if before == 0 {
            self.messages
                .reserve(16 * (1 + message.len()).min(MAX_BUNDLE_BYTES / 16));
        }
        put_length(message.len(), &mut self.messages);
        self.messages.extend_from_slice(message);
        let has_joined = frame.append(&self.messages[before..]);
        if has_joined {
            self.further_calls += 1;
        } else {
            self.messages.truncate(before);
        }
        if !has_joined || self.further_calls + 1 == MAX_BUNDLE_CALLS {
            self.frame = None;
        }
        has_joined
    }

    /// Begins an attempt that has none of the further calls yet.
    pub(super) fn begin_attempt(&mut self) {
        (self.frame, self.is_carried) = (None, false);
    }

    /// Returns the messages of the further calls, unless the current attempt has them.
    pub(super) fn left_behind(&self) -> Option<Bytes> {
        (!self.is_carried && self.further_calls > 0).then(|| Bytes::copy_from_slice(&self.messages))
    }

    /// Returns the messages of the further calls and how many of them the server has taken, if it has refused the others.
    pub(super) fn refused(&self, status: &Status) -> Option<(Bytes, usize)> {
        let calls = number(status, REFUSED_CALLS).filter(|it| *it > 0)?;
        let taken = self.further_calls.checked_sub(calls)?;
        Some((Bytes::copy_from_slice(&self.messages), taken as usize))
    }

    /// Records that a frame has all calls.
    pub(super) fn carried_by(&mut self, frame: Box<dyn OpenFrame>) {
        (self.frame, self.is_carried) = ((self.further_calls == 0).then_some(frame), true);
    }

    /// Takes no further calls, and returns the number of calls for which `status` stands.
    pub(super) fn fail(&mut self, status: &Status) -> u64 {
        self.frame = None;
        let all = self.further_calls + 1;
        number(status, FAILED_CALLS).unwrap_or(all).clamp(1, all)
    }
}

/// Returns the status of a bundle of which `failed` calls have failed. The last `refused` of these may be sent again.
pub(crate) fn partly_failed(status: Status, failed: usize, refused: usize) -> Status {
    // The client must not send all of the calls again.
    let mut status = status.with_accepted();
    for (key, calls) in [(FAILED_CALLS, failed), (REFUSED_CALLS, refused)] {
        status.metadata_mut().set(key, calls.to_string().into());
    }
    status
}

/// Returns the number of calls that a server has taken, and that have failed.
pub(crate) fn failed_after_begin(status: &Status) -> usize {
    let [failed, refused] =
        [FAILED_CALLS, REFUSED_CALLS].map(|key| number(status, key).unwrap_or(0));
    failed.saturating_sub(refused).min(MAX_BUNDLE_CALLS) as usize
}

fn number(status: &Status, key: &str) -> Option<u64> {
    status.metadata().get(key)?.parse().ok()
}

/// Key in the metadata of a status, with the number of calls in a bundle that have failed. Without it, all have.
const FAILED_CALLS: &str = "blixard-failed-calls";

/// The same for the calls at the end of the bundle that no handler has seen.
const REFUSED_CALLS: &str = "blixard-refused-calls";

/// Maximum number of calls in a bundle.
pub(crate) const MAX_BUNDLE_CALLS: u64 = 64;

/// Maximum size of the first message of a bundle, and of the others together.
pub(crate) const MAX_BUNDLE_BYTES: usize = 2048;
