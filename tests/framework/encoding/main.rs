//! Exhaustive tests of serde types and of their versions, which take long to compile. `tests/extended` runs them.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod oracle;
mod versions;
