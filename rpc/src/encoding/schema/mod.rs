//! Protobuf schemas of Rust types: descriptors of files, and their `.proto` text.
//!
//! `types` collects the types of a service, `descriptor` describes a package as one file, `print` formats the file, and `set` selects the files
//! that a service needs.
//!
//! - Each package is one file, named after the package: `demo.v1` is `demo/v1/demo.proto`. Services of one package can share messages, so that
//!   adding a service renames nothing.
//! - A method that takes or returns a scalar or nothing gets a message of its own, such as `GreeterGreetRequest { string name = 1; }`. It has the
//!   same bytes as protobuf's wrapper types, but fields can be added later.
//! - Types that prost generated are described by the descriptor set of their service (`file_descriptor_set`). If the set declares the service,
//!   its declaration is the schema, and the trait is checked against it. Without a set, these messages appear without fields,
//!   and `probe` finds their fields for the comparison of schemas.
//! - The text equals the output of `buf format`. Generated names satisfy the standard rules of `buf lint`. Names chosen by users are kept even if
//!   they break a rule: `SERVICE_SUFFIX` requires `#[iroh_service(name = "StockService")]`, and `RPC_RESPONSE_STANDARD_NAME` and
//!   `RPC_REQUEST_RESPONSE_UNIQUE` require one type for each method. `services/proto/buf.yaml` lists the exceptions of our own services.

mod descriptor;
mod descriptor_set;
mod docs;
mod encoded;
mod error;
mod imported;
mod names;
mod outlines;
mod print;
mod probe;
mod set;
mod types;
mod wellknown;

pub(crate) use descriptor::{MethodInfo, ServiceInfo};
pub use encoded::EncodedFiles;
pub(crate) use encoded::Originals;
pub use error::SchemaError;
pub(crate) use outlines::{outline_of_error, outlines};
pub use print::print;
pub(super) use probe::descriptors;
pub(crate) use set::partition;
pub(crate) use set::{file, file_set, text, texts};
pub(crate) use types::Describe;
pub use types::{
    FieldInfo, FieldType, Note, NumberInfo, Schema, TypeBody, TypeInfo, ValueType, VariantInfo,
    VariantPayload,
};
#[cfg(feature = "transcode")]
pub(crate) use {imported::Imported, outlines::outline_of_messages};
