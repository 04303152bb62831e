//! Values of any serde type inside of a message, in a format of their own.

mod cbor;
mod format;
#[cfg(feature = "json")]
mod json;
mod meter;
#[cfg(feature = "json")]
mod nulled;
mod recipient;

pub(crate) use cbor::Cbor;
#[cfg(feature = "transcode")]
pub(crate) use cbor::{CBOR_FIELD, CBOR_MESSAGE, from_cbor, to_cbor};
pub use cbor::{read_stored, write_stored, write_stored_unchecked};
pub(crate) use format::EMBEDDED;
#[cfg(feature = "json")]
pub use json::Json;
pub(super) use meter::charge_lent;
pub(crate) use meter::lend;
pub use recipient::Recipient;
