//! Protobuf for Rust types: fields, encoding, descriptors and `.proto` files.
//!
//! [`Field`] is implemented by the types that a field of a message can have, and [`Value`] by those that can be a single, unrepeated value.
//! `#[message]` implements `Value` for the types of users. These two traits contain everything that a field needs: protobuf, serde and the
//! schema. The module [`message`](mod@crate::message) encodes and decodes complete messages.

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
mod foreign;
mod length;
mod list;
#[doc(hidden)]
pub mod outline;
mod overhead;
#[doc(hidden)]
pub mod prost_field;
#[doc(hidden)]
pub mod record;
mod scalar;
mod schema;
#[doc(hidden)]
pub mod serial;
#[cfg(feature = "iroh")]
mod ticket;
mod time;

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
pub(crate) use embedded::{EMBEDDED, lend};
pub(crate) use encode::refused;
pub use error::DecodeError;
pub use field::{Field, Key, Value};
pub use fields::{
    Fields, Numbered, Struct, absent_message, check_number, put_message, take_message,
};
pub use length::delimited;
pub use overhead::encoded_limit_bytes;
pub use prost::encoding::WireType;
pub(crate) use scalar::{SLICE, SLICED};
pub use schema::{
    Describe, EncodedFiles, FieldInfo, FieldType, MethodInfo, Note, NumberInfo, Reserved, Schema,
    SchemaError, ServiceInfo, TypeBody, TypeInfo, ValueType, VariantInfo, VariantPayload, file,
    file_set, print, text, texts,
};
pub(crate) use schema::{Originals, outline_of_error, outlines, partition};
