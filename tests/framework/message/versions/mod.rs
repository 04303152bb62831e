//! Clients and servers with different versions of a service. `encoding` has each rule, and tries random edits.

#![allow(dead_code, reason = "most types are only declared")]

mod described;
mod errors;
mod forms;
mod gaps;
mod labels;
mod large;
mod reports;
mod service;
mod ways;
