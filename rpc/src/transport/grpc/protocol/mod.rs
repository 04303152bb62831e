//! The gRPC protocol over HTTP: message framing and compression, headers, timeouts and trailers. Clients and servers share it.

pub(super) mod claim;
mod compression;
mod frame;
pub(super) mod headers;
mod inbound;
mod outbound;
mod spares;
pub(super) mod status;
pub(super) mod timeout;

pub use self::compression::{Compressing, Compression};
#[cfg(feature = "grpc-connect")]
pub(super) use self::inbound::BodyError;
#[cfg(feature = "grpc-web")]
pub(super) use self::inbound::Malformed;
pub(super) use self::{
    frame::{PREFIX_BYTES, is_one_message},
    inbound::{Inbound, Requests, Responses},
    outbound::{Cancelled, Outbound},
};
pub(crate) use crate::call::{encoding, observe::Side};
