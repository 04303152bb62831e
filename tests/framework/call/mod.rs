//! The guarantees of calls on every transport: their order, their ends and their errors.

mod at_most_once;
mod closing;
mod complete;
mod cut;
mod details;
mod foreign_errors;
mod isolation;
mod order;
mod private_errors;
mod typed_errors;
mod uploads;
pub(crate) mod work;
