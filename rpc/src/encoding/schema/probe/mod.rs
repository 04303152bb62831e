//! Derives the descriptors of a type that prost generated, for services without a `file_descriptor_set`.
//!
//! Generated code contains no schema, but its decoder reveals one: it skips the numbers that it lacks, and refuses a field with
//! another wire format. `numbers` finds the fields of a message in this way, `place` finds their types, and `graph` follows them into
//! nested messages. This happens once for each type.

mod graph;
mod numbers;
mod place;

pub(super) use graph::Derive;
pub(crate) use graph::descriptors;
