//! Randomness, standard error and the exit code of a process.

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

/// Gives a process that is already exiting the code 1. `process::exit` must not be called a second time.
pub(crate) fn fail_exit(reason: &str) {
    let _ = writeln!(io::stderr(), "error: {reason}");
    #[cfg(any(unix, windows))]
    signal_hook::low_level::exit(1);
}

/// Runs `hook` after `main` has returned.
#[allow(unused_variables, reason = "only an operating system has such a hook")]
pub(crate) fn at_exit(hook: extern "C" fn()) {
    #[cfg(any(unix, windows))]
    shutdown_hooks::add_shutdown_hook(hook);
}
