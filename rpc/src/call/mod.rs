//! The [`Request`] and the [`Response`] that pass through a [`Dispatch`](crate::Dispatch), and their parts.

mod attempt;
mod certificate;
mod context;
mod delivery;
mod error;
mod execution;
mod expiry;
mod extensions;
mod foreign_error;
mod hook;
#[cfg(feature = "grpc")]
mod http_caller;
mod kept;
mod key_id;
mod line;
mod loan;
mod observer;
mod order;
mod panic;
mod payload;
mod peer;
mod recall;
mod replay;
mod request;
mod resend;
mod response;
mod retry;
mod shutdown;
mod standing;
mod wait;

pub use crate::codec::Codec;
pub(crate) use crate::connection::Deliveries;
pub(crate) use attempt::{Attempt, Origin, Tried};
pub use certificate::Certificate;
pub use context::Context;
pub(crate) use delivery::Delivery;
pub use error::CallError;
#[doc(hidden)]
pub use error::{ErrorOfCall, Fallible};
pub(crate) use execution::Executions;
pub(crate) use expiry::{Expiry, Side};
pub(crate) use extensions::Extensions;
pub(crate) use hook::Hook;
#[cfg(feature = "grpc")]
pub use http_caller::HttpCaller;
pub(crate) use kept::Kept;
pub use key_id::KeyId;
#[cfg(feature = "grpc-tls")]
pub(crate) use key_id::from_hex;
pub(crate) use line::{InLine, Line, Ticket};
pub(crate) use loan::{Lender, Loan, lend};
pub(crate) use observer::{Observer, counted, observe};
pub(crate) use order::{STALLED_AFTER, Turn};
pub(crate) use panic::catch;
pub use payload::Encoding;
#[cfg(feature = "grpc")]
pub(crate) use payload::Wish;
pub(crate) use payload::check_size;
pub use payload::{Batch, Body, BodyStream, Sender, Streaming};
pub(crate) use payload::{Coding, Compression, Encoded, check_metadata, encode};
pub(crate) use payload::{Compressed, encoding};
pub use peer::Peer;
pub(crate) use recall::{Recall, Unsent};
pub use replay::{MAX_KEPT_BYTES, MAX_KEPT_TOTAL_BYTES};
pub(crate) use request::KeepsSending;
pub use request::{Method, Request};
pub(crate) use resend::{Policy, send};
pub use response::Response;
pub(crate) use retry::{Pushback, Throttle};
pub(crate) use shutdown::{GRACE, Shutdown, Subscribed};
pub use standing::Standing;
pub use tokio::sync::mpsc::error::TrySendError;
pub(crate) use wait::Wait;
