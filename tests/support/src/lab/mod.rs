//! A small internet in network namespaces, for tests and benchmarks. It has no route to the outside.
//!
//! The process that has entered the lab is the internet. Each [`Site`] is a host behind a router of its own, which can translate
//! addresses, drop packets, and be far away. All processes and namespaces end with the lab. It needs Linux, `unshare`, `ip` and `nft`.

mod host;
mod site;
pub mod wire;

use std::{env, fs, io, process::Command};

pub use self::{
    host::{Host, Process, run},
    site::{Nat, Site},
};
use crate::{folder::Folder, process::repeat, tools};

/// Empty folder at the beginning of the `PATH` in a lab.
pub const PROGRAMS: &str = "/run/programs";

const INSIDE: &str = "BLIXARD_IN_LAB";

/// Runs the current test again in a lab and in an empty folder, and returns `true` in that process. In the first process it returns `false` once the test has
/// passed in the lab, or was skipped for a printed reason.
///
/// # Panics
/// If the test fails in the lab, or if `CI` is set and the user cannot create namespaces.
#[must_use]
pub fn enter() -> bool {
    if open() {
        return true;
    }
    match again() {
        Ok(mut command) => repeat(command.current_dir(Folder::new("lab").path())),
        Err(error) => tools::skip(&error.to_string()),
    }
    false
}

/// Returns a command that runs this program in a new lab, where it calls [`open`].
///
/// # Errors
/// Fails if a tool is missing, or if the user may not create namespaces.
pub fn again() -> io::Result<Command> {
    // As root of the machine, or as root of a new user namespace.
    let ways: [&[&str]; 2] = [&[], &["--user", "--map-root-user"]];
    let mut why = String::new();
    for way in ways {
        let script =
            "mount -t tmpfs none /run && ip netns add x && nft add table x && : </dev/net/tun";
        let tried = unshare(way).args(["sh", "-c", script]).output()?;
        if tried.status.success() {
            let mut command = unshare(way);
            command.arg(env::current_exe()?).env(INSIDE, "1");
            return Ok(command);
        }
        why = String::from_utf8_lossy(&tried.stderr).trim().to_owned();
    }
    Err(io::Error::other(format!("no network lab: {why}")))
}

/// Prepares the lab if [`again`] has started this process, and returns whether it has.
///
/// # Panics
/// If the namespaces cannot be configured.
#[must_use]
pub fn open() -> bool {
    let is_inside = env::var_os(INSIDE).is_some();
    if is_inside {
        // The first `ip netns add` prepares a mount point, which concurrent commands would do twice.
        run(&format!(
            "mount -t tmpfs none /run; mkdir {PROGRAMS}; ip link set lo up; ip netns add first"
        ));
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("the lab can route");
    }
    is_inside
}

fn unshare(way: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    let path = format!(
        "{PROGRAMS}:{}:/usr/sbin:/sbin",
        env::var("PATH").unwrap_or_default()
    );
    command
        .args(way)
        .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc"])
        .env("PATH", path)
        .env("HOME", "/run")
        // The names of temporary folders contain the process id, which is 1 in every lab.
        .env("TMPDIR", "/run")
        .env_remove("XDG_CONFIG_HOME");
    // The proxies of the machine do not exist in the lab.
    for name in ["http_proxy", "https_proxy", "all_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command
}
