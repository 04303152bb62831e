//! The [`Request`] and the [`Response`] that pass through a [`Dispatch`], and their parts.

pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod dispatch;
pub(crate) mod failure;
pub(crate) mod identity;
mod in_flight;
mod memory;
pub(crate) mod observe;
pub(crate) mod oneway;
pub(crate) mod payload;
mod request;
mod response;
pub(crate) mod retry;
mod shutdown;
mod state;

pub use tokio::sync::mpsc::error::TrySendError;

#[cfg(feature = "grpc")]
pub use self::identity::HttpCaller;
#[cfg(feature = "grpc-tls")]
pub(crate) use self::identity::from_hex;
pub(crate) use self::{
    connection::Hook,
    context::Context,
    dispatch::{
        BoxFuture, Channel, Connect, Dispatch, Layer, LayerState, Refused, Silent, Terminal, lowest,
    },
    failure::{Contained, catch, contain, contained},
    identity::Peer,
    in_flight::{BodyGuard, Expiry, Observer, Original, SharedBody, Side, lend, with_observer},
    memory::{
        Allowance, CallMemory, Charge, Decoding, Intake, LARGE_RESPONSE_BYTES, MethodSlot, Room,
        Total, Usage,
    },
    payload::{
        Coding, Compressed, Compression, Encoded, Streaming, blamed, check_metadata, check_size,
        encode, encoding,
    },
    shutdown::{GRACE, Shutdown, Subscribed},
    state::{
        Arrival, Attempt, CallState, Extensions, Lifeline, Lineage, Origin, Purpose, Reroute,
        RerouteSignal, Retrier, Tried, Wait,
    },
};
#[cfg(feature = "grpc-connect")]
pub(crate) use self::{dispatch::Permitted, request::PROXY_HEADERS};
pub use self::{
    failure::CallError,
    identity::{Certificate, KeyId, Standing},
    payload::{Amount, Batch, Body, BodyStream, Encoding, Part, Sender},
    request::{Method, Request},
    response::Response,
};
#[cfg(feature = "grpc")]
pub(crate) use self::{memory::guarded_bytes, payload::CompressionChoice, state::TowerId};
