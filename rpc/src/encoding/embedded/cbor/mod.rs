//! Any serde type as [CBOR](https://www.rfc-editor.org/rfc/rfc8949), with the shape that serde_json gives the type.
//!
//! The serde layers of the CBOR crates do not carry every value, so this module has its own:
//!
//! - It calls itself human-readable. serde does the same when it buffers a flattened or tagged value, so that an address or a key in
//!   its compact form could not be read there.
//! - It tells `Some(None)` and `Some(())` from `None`.
//! - It notices when a type drops a part of a value. [`decode`] explains how.

mod compare;
mod decode;
mod defaults;
mod field;
mod head;
mod json;
mod read;
mod scan;
mod stored;
mod view;
mod write;

#[cfg(feature = "json")]
pub(super) use decode::check_json;
#[cfg(feature = "transcode")]
pub(crate) use decode::from_cbor;
pub(crate) use field::Cbor;
#[cfg(feature = "transcode")]
pub(crate) use field::{CBOR_FIELD, CBOR_MESSAGE, to_cbor};
pub use stored::{read_stored, write_stored, write_stored_unchecked};
