//! A full disk: refused calls change nothing, acknowledged data stays, and calls succeed again when there is room.

use std::{fs, process::Command};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::{Code, Result};
use blixard_services::vm::{Change, HostConfig, KernelBoot, VmSpec, VmState, Vms, VmsClient};

use crate::vm::{
    killed::Daemon,
    node::{Folder, Node, QEMU, nano, until},
};

/// Returns a machine whose record has the maximum length.
fn long_spec(name: &str) -> VmSpec {
    VmSpec {
        kernel: Some(KernelBoot {
            kernel: "nano.elf".into(),
            initrd: String::new(),
            command_line: name.repeat(2048 / name.len()),
        }),
        ..nano()
    }
}

async fn fill(vms: &VmsClient) -> Result<Vec<String>> {
    let mut made = Vec::new();
    for number in 0..5_000 {
        let name = format!("m{number}");
        let created = vms.create(name.clone(), long_spec(&name), Change::id(&name));
        match soon(created).await {
            Ok(_) => made.push(name),
            Err(status) if status.code() == Code::ResourceExhausted => {
                assert!(status.message().contains("disk is full"), "{status}");
                return Ok(made);
            }
            Err(status) => return Err(status),
        }
    }
    panic!("the disk is not full after {} machines", made.len());
}

async fn all(vms: &VmsClient) -> Vec<String> {
    let mut names = Vec::new();
    let mut page = String::new();
    loop {
        let list = vms.list(page).await.unwrap();
        names.extend(list.vms.into_iter().map(|vm| vm.name));
        page = list.next_page;
        if page.is_empty() {
            return names;
        }
    }
}

#[tokio::test]
async fn calls_refused_by_a_full_disk_change_nothing() {
    if !installed(QEMU) {
        return;
    }
    let folder = Folder::new();
    let mut daemon = Daemon::begin(&folder);
    let first = daemon.vms.create("a".into(), nano(), Change::default());
    soon(first).await.unwrap();
    daemon.kill();
    // No file of this daemon can grow beyond the current size of the records.
    let blocks = fs::metadata(folder.0.join("machines.redb")).unwrap().len() / 512;
    let script = format!("trap '' XFSZ; ulimit -f {blocks}; exec \"$@\"");
    let mut limited = Command::new("sh");
    limited.args(["-c", &script, "sh"]);
    let mut daemon = Daemon::begin_with(limited, &folder.0).0;
    let mut expected = fill(&daemon.vms).await.unwrap();
    expected.push("a".into());
    expected.sort();
    assert_eq!(all(&daemon.vms).await, expected);
    // The call is refused again, and reads still work.
    let again = daemon
        .vms
        .create("more".into(), long_spec("more"), Change::id("m"));
    assert_eq!(
        soon(again).await.unwrap_err().code(),
        Code::ResourceExhausted
    );
    daemon.kill();

    let daemon = Daemon::begin(&folder);
    assert_eq!(all(&daemon.vms).await, expected);
    let again = daemon
        .vms
        .create("more".into(), long_spec("more"), Change::id("m"));
    assert!(soon(again).await.unwrap().changed);
    soon(daemon.vms.start("a".into(), Change::default()))
        .await
        .unwrap();
    until(&daemon.vms, "a", VmState::Running).await;
}

#[tokio::test]
async fn a_survey_hides_nothing_if_it_cannot_write_or_read() {
    if ![QEMU, "qemu-img"].into_iter().all(installed) {
        return;
    }
    let folder = Folder::new();
    let (config, run) = (folder.config(), folder.0.join("run"));
    let node = Node::hosted(
        folder,
        config,
        HostConfig::default().verified_storage(|| Ok(())),
    )
    .await;
    let disks = ["changed", "gone"].map(|it| node.qcow2(it)).into();
    node.create("a", VmSpec { disks, ..nano() }).await;
    // Closed records refuse the new mark of a disk, as those on a full disk do.
    node.host.close().await;
    fs::write(node.folder.0.join("images/changed"), "new").unwrap();
    fs::remove_file(node.folder.0.join("images/gone")).unwrap();
    // Not even root can list a file.
    fs::write(run.join("1".repeat(32)), "").unwrap();
    let problems = node.host.survey().await.unwrap().join("; ");
    for part in ["gone is missing", "cannot be read"] {
        assert!(problems.contains(part), "{problems}");
    }
}
