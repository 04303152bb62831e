//! Converts the errors and panics of the user's code into a status.

mod call_error;
mod foreign_error;
mod panic;

pub use call_error::{CallError, ErrorOfCall, Fallible};
pub(crate) use panic::{Contained, catch, contain, contained};
