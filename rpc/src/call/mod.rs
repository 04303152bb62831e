//! The [`Request`] and the [`Response`] that pass through a [`Dispatch`](crate::Dispatch), and their parts.

mod attempt;
mod certificate;
pub(crate) mod context;

pub(crate) mod error;
mod execution;
mod expiry;
mod extensions;
mod foreign_error;
mod hook;
#[cfg(feature = "grpc")]
mod http_caller;

mod key_id;

mod memory;
mod observer;
mod shared_body;

mod original;
mod panic;
pub(crate) mod payload;
pub(crate) mod peer;
mod reroute;

mod request;

mod response;

mod shutdown;
mod standing;
mod state;
mod wait;

pub(crate) use crate::codec::Codec;

pub(crate) use attempt::{Attempt, Origin, Retrier, Tried};
pub(crate) use attempt::{MAX_KEPT_BYTES, MAX_KEPT_TOTAL_BYTES};
pub use certificate::Certificate;
pub(crate) use context::Context;

pub use error::CallError;
pub(crate) use execution::Executions;
pub(crate) use expiry::{Expiry, Side};
pub(crate) use extensions::Extensions;
pub(crate) use hook::Hook;
#[cfg(feature = "grpc")]
pub use http_caller::HttpCaller;

pub use key_id::KeyId;
#[cfg(feature = "grpc-tls")]
pub(crate) use key_id::from_hex;

#[cfg(feature = "grpc")]
pub(crate) use memory::guarded_bytes;
pub(crate) use memory::{Allowance, CallMemory, Charge, Decoding, Intake, Total, Usage};
pub(crate) use observer::{Observer, observe};
pub(crate) use shared_body::{BodyGuard, SharedBody, lend};

pub(crate) use original::Original;
pub(crate) use panic::{Contained, catch, contain, contained};
#[cfg(feature = "grpc")]
pub(crate) use payload::CompressionChoice;
pub use payload::Encoding;
pub(crate) use payload::Streaming;
pub(crate) use payload::check_size;
pub use payload::{Amount, Batch, Body, BodyStream, Part, Sender};
pub(crate) use payload::{Coding, Compression, Encoded, blamed, check_metadata, encode};
pub(crate) use payload::{Compressed, encoding};
pub(crate) use peer::Peer;
pub(crate) use reroute::{Reroute, RerouteSignal};

#[cfg(feature = "grpc-connect")]
pub(crate) use request::PROXY_HEADERS;
pub use request::{Method, Request};

pub use response::Response;

pub(crate) use shutdown::{GRACE, Shutdown, Subscribed};
pub use standing::Standing;
pub(crate) use state::{Arrival, CallState, Lifeline, Lineage};
pub use tokio::sync::mpsc::error::TrySendError;
pub(crate) use wait::Wait;
