//! Clients and servers with different versions of a service. `tests/framework/pairs` tries random edits.

#![allow(dead_code, reason = "most types are only declared")]

mod described;
mod errors;
mod extremes;
mod gaps;
mod labels;
mod large;
mod probed;
mod reports;
mod rules;
mod service;
mod ways;
