//! Outlines of methods, and the rules that decide whether two versions read each other's values correctly.
//!
//! An outline has everything that gives the bytes of a method their meaning: numbers, names and types.
//! `encoding` is the form in which a client sends an outline, `rules` judges one pair of fields, and
//! `compare` applies these rules to all pairs that a call can reach.

mod compare;
mod encoding;
mod model;
mod rules;

pub(crate) use compare::conflict;
#[cfg(feature = "grpc")]
pub(crate) use encoding::NAMED_BYTES;
pub(crate) use encoding::{Encoded, MAX_OUTLINE_BYTES, identify};
pub(crate) use model::{Declaration, Form, Member, Name, Numbering, Outline};
pub use rules::{Cardinality, Change, Counterpart, FieldKind, Nature, ValueKind, type_name};
