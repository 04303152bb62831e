//! The daemon and its machines need no root privileges, and QEMU runs in a sandbox.

use std::{fs, os::unix::fs::chown, path::PathBuf, process::Command};

use blixard_harness::{net::soon, tools::installed};
use blixard_services::vm::{Change, VmState, Vms};
use rustix::process::geteuid;

use crate::vm::{
    killed::Daemon,
    node::{Folder, QEMU, Terminal, nano, until},
};

const UNPRIVILEGED: u32 = 65534;

#[tokio::test]
async fn machines_run_without_root_and_in_a_sandbox() {
    if !installed(QEMU) || !installed("setpriv") {
        return;
    }
    let folder = Folder::new();
    let (user, daemon) = if geteuid().is_root() {
        chown(&folder.0, Some(UNPRIVILEGED), Some(UNPRIVILEGED)).unwrap();
        // The build folder may be accessible only to root.
        let program = folder.0.join("peer");
        let built = PathBuf::from(env!("CARGO_BIN_EXE_service_host"));
        fs::hard_link(&built, &program)
            .or_else(|_| fs::copy(&built, &program).map(drop))
            .unwrap();
        let mut nobody = Command::new("setpriv");
        let id = UNPRIVILEGED.to_string();
        nobody.args(["--reuid", &id, "--regid", &id, "--clear-groups"]);
        nobody.arg(program);
        (UNPRIVILEGED, Daemon::begin_as(nobody, &folder.0).0)
    } else {
        (geteuid().as_raw(), Daemon::begin(&folder))
    };
    let (vms, a) = (&daemon.vms, || "a".to_owned());
    soon(vms.create(a(), nano(), Change::default()))
        .await
        .unwrap();
    soon(vms.start(a(), Change::default())).await.unwrap();
    let vm = until(vms, "a", VmState::Running).await;
    Terminal::of(vms, "a").await.expect("READY").await;

    let process = format!("/proc/{}", vm.process.unwrap().pid);
    let arguments = fs::read(format!("{process}/cmdline")).unwrap();
    let mut arguments = arguments.split(|byte| *byte == 0);
    assert!(arguments.any(|it| it == b"-sandbox"));
    assert!(arguments.next().unwrap().starts_with(b"on,"));
    let status = fs::read_to_string(format!("{process}/status")).unwrap();
    let is = |field: &str, value: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let words: Vec<&str> = line.unwrap().split_whitespace().collect();
        assert!(words.iter().all(|word| *word == value), "{field} {words:?}");
    };
    is("Uid:", &user.to_string());
    is("CapEff:", "0000000000000000");
    // A value of 2 means that system calls are filtered.
    is("Seccomp:", "2");
}
