//! [`Response`]: the answer to a call.

use super::Body;
use crate::message::Metadata;

/// The answer to a call: the initial metadata and the messages. The trailing metadata becomes available at the end of the body.
#[derive(Debug)]
pub struct Response {
    /// Initial metadata.
    pub metadata: Metadata,
    /// Response messages.
    pub body: Body,
}

impl Response {
    /// Creates a response without metadata.
    #[must_use]
    pub const fn new(body: Body) -> Self {
        Self {
            metadata: Metadata::new(),
            body,
        }
    }
}
