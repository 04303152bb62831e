//! Records: structs, tuples, and variants with fields, in protobuf and in serde.
//!
//! `#[message]` generates two functions for a record, which serve all formats: [`Record::emit`] passes the fields to a [`Sink`], and
//! [`Record::assemble`] takes them from a [`Source`]. The design keeps the compile time of user crates low. Sinks and sources do not depend
//! on the record, so that the code of a field is instantiated once per type. They also keep their first error, because an early return at
//! each field makes the compiler's work grow with the square of the number of fields.

#![allow(missing_docs, reason = "only generated code uses these items")]

mod absent;
mod protobuf;
mod serde;
mod traits;
mod variant;

pub(crate) use self::serde::{read_struct, write_struct};
pub(crate) use absent::Absent;
pub(crate) use protobuf::{merge, take};
pub(crate) use traits::field_functions;
pub use traits::{Layout, Record, Sink, Source, filled};
pub use variant::Variant;
