//! Messages of a call: encoded as a [`Body`], typed as a [`Streaming`].

mod batch;
mod body;
mod channel;
mod compression;
mod decoded;
mod encode;
mod encoded;
pub(crate) mod encoding;
#[cfg(feature = "compression")]
mod inflate;
mod io;
#[cfg(feature = "grpc")]
mod peeked;
mod resume;
mod streaming;
mod upload;

pub use batch::{Amount, Batch};
pub use body::{Body, BodyStream, Part};
pub use channel::Sender;
pub(crate) use compression::{Compressed, Compression};
pub(crate) use decoded::blamed;
pub(crate) use encode::check_size;
pub(crate) use encode::{Coding, check_metadata, encode};
pub(crate) use encoded::Encoded;
#[cfg(feature = "grpc")]
pub(crate) use encoding::CompressionChoice;
pub use encoding::Encoding;
pub use streaming::Streaming;
