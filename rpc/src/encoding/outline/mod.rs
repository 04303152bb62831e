//! Outlines of methods, and the rules that decide whether two versions read each other's values correctly.
//!
//! An outline has everything that gives the bytes of a method their meaning: numbers, names and types.
//! `encoding` is the form in which a client sends an outline. `rules` judges the types of two fields, and
//! `allowed` a member that is added, removed or renamed. `compare` applies both to all pairs that a call
//! can reach, and `surplus` checks the requests of a client that has more fields than the server.

mod allowed;
mod compare;
mod encoding;
mod model;
mod rules;
mod spelling;
mod surplus;

pub use allowed::{ALWAYS_SET, Allowed, FROM_RUST, Gap};
pub(crate) use compare::{compare, conflict};
#[cfg(any(feature = "grpc", feature = "transcode"))]
pub(crate) use encoding::NAMED_BYTES;
pub(crate) use encoding::{Encoded, MAX_OUTLINE_BYTES, identify};
pub(crate) use model::{Declaration, Form, Member, Name, Numbering, Outline};
pub use rules::{Cardinality, Change, Counterpart, FieldKind, ValueKind, type_name};
pub(crate) use rules::{Nature, is_key};
pub(crate) use spelling::without_prefix;
pub(crate) use surplus::Surplus;
