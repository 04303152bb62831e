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
#[doc(hidden)]
pub mod convert;
mod decode;
mod embedded;
mod encode;
mod error;
#[doc(hidden)]
pub mod field;
mod fields;
mod length;
#[doc(hidden)]
pub mod outline;
mod overhead;
#[doc(hidden)]
pub mod picked;
#[doc(hidden)]
pub mod prost_field;
#[doc(hidden)]
pub mod record;
mod schema;
#[doc(hidden)]
pub mod serial;
mod types;
#[doc(hidden)]
pub mod via;

#[doc(hidden)]
pub use budget::Unfolded;
pub use budget::{
    Budget, MAX_DEPTH, MAX_EMPTY_VALUES, MAX_MEMORY_BYTES, MAX_NESTED_BYTES, MAX_UNFOLDED_BYTES,
    MEMORY_FACTOR, MEMORY_FLOOR_BYTES, MIN_VALUE_BYTES,
};
pub(crate) use budget::{table_bytes, tree_bytes};
pub(crate) use collection::SORTED;
pub use decode::Input;
#[cfg(feature = "json")]
pub use embedded::Json;
pub use embedded::Postcard;
#[cfg(feature = "transcode")]
pub(crate) use embedded::{CBOR_FIELD, CBOR_MESSAGE, from_cbor, to_cbor};
#[doc(hidden)]
pub use embedded::{Cbor, read_stored, write_stored, write_stored_unchecked};
pub(crate) use embedded::{EMBEDDED, lend};
pub(crate) use encode::{reason, refuse, refused};
pub use error::DecodeError;
pub use field::{Field, Key, Value};
pub use fields::{
    Choice, Fields, Numbered, Struct, absent_message, check_number, merge_choice, merge_message,
    numbered, put_message, take_choice, take_message, unchanged,
};
pub use length::delimited;
pub use overhead::encoded_limit_bytes;
pub use prost::encoding::WireType;
pub use schema::{
    Describe, EncodedFiles, FieldInfo, FieldType, MethodInfo, Note, NumberInfo, Reserved, Schema,
    SchemaError, ServiceInfo, TypeBody, TypeInfo, ValueType, VariantInfo, VariantPayload, file,
    file_set, print, text, texts,
};
pub(crate) use schema::{Originals, outline_of_error, outlines, partition};
#[doc(hidden)]
pub use types::{Entries, Optional};
pub(crate) use types::{SLICE, SLICED, cast};
