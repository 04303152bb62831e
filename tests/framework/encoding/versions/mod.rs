//! The rules for two versions of a type, one case each.

#![allow(dead_code, reason = "most types are only declared")]

mod extremes;
mod probed;
mod rules;
