//! Encoding of the engine's messages, in the formats of [`format`](super::format).

use blixard_rpc::{Result, Status};

use super::format::{Decode, Encode};
use crate::RaftMessage;

pub(super) fn encode(term: u64, message: &impl Encode) -> Result<RaftMessage> {
    let payload = message.to_bytes().map_err(|error| {
        Status::internal(format!(
            "a message of the engine cannot be encoded: {error}"
        ))
    })?;
    Ok(RaftMessage::new(term, payload))
}

pub(super) fn decode<T: Decode>(message: &RaftMessage) -> Result<T> {
    T::from_bytes(&message.payload).map_err(malformed)
}

pub(super) fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!(
        "not a message of this engine, or one of another version: {error}"
    ))
}
