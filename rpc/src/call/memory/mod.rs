//! The memory that callers make a server hold for their requests and responses, and its one total.
//!
//! | memory | counted by | until |
//! |---|---|---|
//! | the call, its metadata, and a message that arrived with it | [`CallMemory`] | the call ends |
//! | a message that arrives in parts, is inflated, or is converted from JSON | [`Intake`] | the call ends, or its handler asks for the next one |
//! | the decoded value, as far as it exceeds its message | [`Decoding`] | the same |
//! | data that waits in the transport for its handler | a [`Charge`] of the transport | the handler reads it |
//! | a large response | [`Room`] | the transport has sent it |
//!
//! The charge of a request never waits. It succeeds or ends its call, so partly received messages cannot block each other. A caller is
//! slowed before that: `assembly` delays the reading of large requests, and `room` the handlers of large responses.

mod assembly;
mod charge;
mod decoding;
mod intake;
mod outflow;
mod room;
mod total;

pub(crate) use charge::Charge;
#[cfg(feature = "grpc")]
pub(crate) use charge::guarded_bytes;
pub(crate) use decoding::Decoding;
pub(crate) use intake::{CallMemory, Intake};
pub(crate) use outflow::MethodSlot;
pub(crate) use room::{LARGE_RESPONSE_BYTES, Room};
pub(crate) use total::{Allowance, Total, Usage};
