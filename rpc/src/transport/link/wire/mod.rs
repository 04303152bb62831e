//! Encoding and decoding of the protocol on iroh. This module has no I/O: it converts between bytes and values.
//!
//! `PROTOCOL.md` in the repository specifies the protocol. Every frame is a header of 24 bytes and a payload:
//!
//! ```text
//!  0        1        2        3        4                                 8                                24
//! +--------+--------+--------+--------+--------+--------+--------+--------+------------- - - - ------------+
//! | version|  type  | codec  | flags  |  payload length, big endian (u32) |   request id: a UUID, 16 bytes |
//! +--------+--------+--------+--------+--------+--------+--------+--------+------------- - - - ------------+
//! ```
//!
//! | field | values |
//! |---|---|
//! | version | 1 |
//! | type | 1 Request, 2 Response, 3 Error, 4 StreamData, 5 StreamEnd, 6 Ping, 7 Pong |
//! | codec | 0 none, 1 postcard, 2 protobuf; 1 or 2 in Request, Response and StreamData, 0 in the others |
//! | flags | bit 0: one-way, in Request only; any other bit is an error |
//! | payload length | by default at most 64 KiB, in StreamData one message of 10 MiB with its length and the overhead of compression |
//!
//! | payload of | on a lane | on a stream of its own |
//! |---|---|---|
//! | Request | head length (varint), [`RequestHead`], the message | [`RequestHead`] |
//! | Response | head length (varint), [`ResponseHead`], the message | [`ResponseHead`] |
//! | Error | [`StatusHead`]; empty from a client, to cancel the call | [`StatusHead`] |
//! | StreamData | the same as on a stream | messages, each preceded by its length (varint) |
//! | StreamEnd | the same, or the mark that the stream moves or has failed | [`ResponseHead`] with the trailing metadata; empty from a client |
//! | Ping | [`Hello`] in the first Ping of a lane, otherwise empty | a checkpoint, from a client |
//! | Pong | [`Hello`] in the first Pong of a lane and when the server begins to drain; a checkpoint; a confirmation; or empty | - |

mod control;
mod data;
mod entries;
mod error;
mod fields;
mod frame;
mod growth;
mod head;
mod hello;
mod lane;
pub mod limits;
mod version;

#[cfg(test)]
mod tests;

pub(crate) use control::{Checkpoint, Confirmation};
pub use data::take_message;
pub(crate) use entries::metadata_fits;
pub use error::WireError;
pub use frame::{FrameType, Header, RequestId};
pub(crate) use growth::{append_part, next_capacity};
pub(crate) use head::Mark;
pub use head::{MethodRef, RequestHead, ResponseHead, StatusHead};
pub use hello::Hello;
pub(crate) use hello::{method_number, numbered_method};
pub use lane::{put_call, split_call};
pub use version::VERSION;
