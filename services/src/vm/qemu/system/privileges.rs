//! Keeps the capabilities of the daemon from the programs that handle the data of guests.

use std::{ffi::OsStr, fs, process::Command};

/// Returns a set of capabilities of this process, by its name in `/proc/self/status`.
pub(crate) fn capabilities(set: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bits = status
        .lines()
        .find_map(|it| it.strip_prefix(set)?.strip_prefix(':'));
    bits.and_then(|it| u64::from_str_radix(it.trim(), 16).ok())
        .unwrap_or_default()
}

/// Returns a command that does not inherit `CAP_NET_ADMIN`, which the service gets for bridges. `setpriv` belongs to util-linux, and
/// becomes the program.
pub(crate) fn unprivileged(program: impl AsRef<OsStr>) -> Command {
    if capabilities("CapAmb") & NET_ADMIN == 0 {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args(["--inh-caps=-net_admin", "--ambient-caps=-net_admin", "--"])
        .arg(program);
    command
}

/// The bit of `CAP_NET_ADMIN`.
pub(crate) const NET_ADMIN: u64 = 1 << 12;
