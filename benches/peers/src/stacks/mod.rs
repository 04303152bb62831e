//! blixard-rpc and its rivals, each in one place. Each follows the documentation of its library.
//!
//! In the folder of a stack, `bench.rs` implements the service of `bench.proto`, and `width.rs` that
//! of `width.proto`. [`STACKS`] lists the names that the command line accepts.

pub(crate) mod axum;
pub(crate) mod blixard;
mod checks;
pub(crate) mod external;
pub(crate) mod irpc;
mod list;
mod pair;
pub(crate) mod raw;
pub(crate) mod tarpc;
pub(crate) mod tonic;
mod unix;

pub(crate) use self::list::{Entry, STACKS};
