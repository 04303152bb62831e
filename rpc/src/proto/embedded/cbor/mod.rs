//! Any serde type as [CBOR](https://www.rfc-editor.org/rfc/rfc8949), with the shape that serde_json gives the type.
//!
//! The serde layers of the CBOR crates do not carry every value, so this module has its own:
//!
//! - It calls itself human-readable. serde does the same when it buffers a flattened or tagged value, so that an address or a key in
//!   its compact form could not be read there.
//! - It tells `Some(None)` and `Some(())` from `None`.

mod field;
mod head;
mod loss;
mod read;
mod stored;
mod write;

pub use field::Cbor;
#[cfg(feature = "transcode")]
pub(crate) use field::{CBOR_FIELD, CBOR_MESSAGE, from_cbor, to_cbor};
pub use stored::{read_stored, write_stored, write_stored_unchecked};
