//! The server side of the [Connect protocol](https://connectrpc.com/docs/protocol).
//!
//! A unary call is a plain HTTP request, whose errors have an HTTP status. Streams use the framing of gRPC, and end with a frame that contains
//! the status as JSON.

mod call;
mod error;
mod format;
mod get;
mod request;
mod response;
mod schema;

pub(super) use self::{
    call::{Server, is_meant},
    request::VERSION,
    response::ConnectBody,
};
pub(crate) use schema::ConnectProtocol;
