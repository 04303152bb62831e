//! Runs a test in a mount namespace of its own, in which it can replace `/proc`, `/sys` and `/dev`.

use std::{env, process::Command, thread};

use blixard_harness::tools::{installed, skip};
use rustix::process::geteuid;

use crate::vm::node::QEMU;

/// Returns `true` inside the namespace. Outside, it runs the calling test again in a new namespace, checks its result, and returns `false`.
///
/// The test is the first process of its PID namespace, so its machines end with it.
pub(crate) fn enter() -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    if ![QEMU, "unshare", "mount"].into_iter().all(installed) {
        return false;
    }
    let unshare = || {
        let mut unshare = Command::new("unshare");
        if !geteuid().is_root() {
            unshare.args(["--user", "--map-root-user"]);
        }
        unshare.args(["--mount", "--pid", "--kill-child", "--mount-proc"]);
        unshare
    };
    let tried = unshare().arg("true").output().unwrap();
    if !tried.status.success() {
        let why = String::from_utf8_lossy(&tried.stderr);
        skip(&format!(
            "mount namespaces are not available: {}",
            why.trim()
        ));
        return false;
    }
    let thread = thread::current();
    // The names of temporary folders contain the process number, which is the same in all namespaces.
    let folder = crate::vm::node::Folder::new();
    let output = unshare()
        .arg(env::current_exe().unwrap())
        .args(["--exact", thread.name().unwrap(), "--nocapture"])
        .env(INSIDE, "1")
        .env("TMPDIR", &folder.0)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("test result: ok. 1 passed"), "{said}");
    false
}

/// Runs a shell script inside the namespace.
pub(crate) fn shell(script: &str) {
    assert!(env::var_os(INSIDE).is_some(), "it would change the host");
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

const INSIDE: &str = "BLIXARD_VM_NAMESPACE";
