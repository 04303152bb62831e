//! Randomness and standard error of a process.

use std::{
    hash::{BuildHasher as _, RandomState},
    io::{self, Write as _},
};

/// Returns a number that differs between threads and between processes.
pub(crate) fn random_seed() -> u64 {
    RandomState::new().hash_one(0_u8)
}

/// Shows a warning in a program that has no log.
pub(crate) fn print_warning(reason: &str) {
    let _ = writeln!(io::stderr(), "warning: {reason}");
}
