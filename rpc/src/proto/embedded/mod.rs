//! Values of any serde type inside of a message, in a format of their own.

mod cbor;
mod meter;
#[cfg(feature = "json")]
mod nulled;
mod wrapper;

#[cfg(feature = "transcode")]
pub(crate) use cbor::{CBOR_FIELD, CBOR_MESSAGE, from_cbor, to_cbor};
pub use cbor::{Cbor, read_stored, write_stored, write_stored_unchecked};
pub(crate) use meter::lend;
pub(crate) use wrapper::EMBEDDED;
#[cfg(feature = "json")]
pub use wrapper::Json;
pub use wrapper::Postcard;
