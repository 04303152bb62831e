//! Protobuf for Rust types: fields, encoding, descriptors and `.proto` files.
//!
//! [`Value`] is implemented by all types that a message can contain, and `#[message]` implements it for the types of users. Three rules
//! give each type a form in protobuf:
//!
//! - A type with parts is a message with one field for each part. This includes tuples, ranges and `Result`.
//! - A list, an `Option` and a map are fields with a label. Where protobuf allows no label, a message with this one field stands in.
//! - A pointer, and a struct around one value, are sent like their content.
//!
//! The module [`message`](mod@crate::message) encodes and decodes complete messages.

mod budget;
mod collection;
pub(crate) mod convert;
mod decode;
mod embedded;
mod encode;
mod error;
pub(crate) mod field;
mod fields;
pub mod outline;
mod output;
mod overhead;
pub(crate) mod prost_field;
mod prost_memory;
pub mod record;
mod schema;
pub(crate) mod sendable;
pub mod serial;
mod types;
pub(crate) mod via;

#[cfg(feature = "transcode")]
pub(crate) use budget::memory_limit_bytes;
pub(crate) use budget::{Budget, MAX_DEPTH};
pub(crate) use budget::{limit_memory, set_reserve, table_bytes, take_excess, tree_bytes};
pub(crate) use collection::SORTED;
pub use decode::Input;
pub(crate) use decode::utf8;
#[cfg(feature = "transcode")]
pub(crate) use decode::{take_fixed, take_key, take_slice, take_varint};
pub(crate) use embedded::Cbor;
#[cfg(feature = "json")]
pub use embedded::Json;
#[cfg(feature = "transcode")]
pub(crate) use embedded::{CBOR_FIELD, CBOR_MESSAGE, from_cbor, to_cbor};
pub(crate) use embedded::{EMBEDDED, lend};
pub use embedded::{Recipient, read_stored, write_stored, write_stored_unchecked};
pub(crate) use encode::{reason, refuse, refused};
pub use error::DecodeError;
pub use field::Value;
pub use fields::{Choice, Fields, Numbered, Struct};
pub use output::Output;
pub use overhead::encoded_limit_bytes;
pub use prost::encoding::WireType;
pub(crate) use prost_field::PROST_FIELD;
pub(crate) use prost_memory::prost_bytes;
pub(crate) use schema::Describe;
pub use schema::{
    EncodedFiles, FieldInfo, FieldType, Note, NumberInfo, Schema, SchemaError, TypeBody, TypeInfo,
    ValueType, VariantInfo, VariantPayload, print,
};
#[cfg(feature = "transcode")]
pub(crate) use schema::{Imported, outline_of_messages};
pub(crate) use schema::{MethodInfo, ServiceInfo, file, file_set, text, texts};
pub(crate) use schema::{Originals, outline_of_error, outlines, partition};
pub(crate) use types::{Entries, Optional};
pub(crate) use types::{SLICE, SLICED, cast};
