//! Machines keep their hardware when QEMU is upgraded, and a restore that cannot succeed changes nothing.

use std::{
    fs,
    path::{Path, PathBuf},
};

use blixard_harness::{
    net::soon,
    tools::{find, installed},
};
use blixard_rpc::Code;
use blixard_services::vm::{
    Change, Hardware, MigrationMode, Network, Qemu, Vm, VmSpec, VmState, Vms,
    backend::{Guest as _, Hypervisor as _, MachineId},
};

use crate::vm::{
    hosts::until_adopted,
    migrate::{Pair, migrate, until_moved},
    node::{Folder, Node, QEMU, Terminal, argument, check_refused, kill, nano, until, until_vm},
    stored::released_node,
    writer::io,
};

/// Returns a QEMU that is newer than the installed one.
pub(crate) fn current_qemu() -> Option<PathBuf> {
    let has_tools = [QEMU, "qemu-img", "qemu-io"].into_iter().all(installed);
    has_tools.then(|| find("QEMU_CURRENT", "qemu-current/qemu-system-x86_64"))?
}

/// Restarts the daemon with another QEMU.
async fn with_qemu(node: Node, qemu: &Path) -> Node {
    node.host.close().await;
    let mut config = node.folder.config();
    config.binary = qemu.into();
    Node::with(node.folder, config).await
}

/// Starts the machine `a` with two disks that contain ones, and creates its snapshot `s`. Then stops it, and writes twos to its disks.
async fn with_snapshot(node: &Node) -> Vm {
    let disks = DISKS.map(|name| node.qcow2(name)).into();
    on_disks(node, "write -P 1 0 4k");
    node.create("a", VmSpec { disks, ..nano() }).await;
    node.start("a").await;
    node.ping("a").await;
    let created = node
        .vms
        .create_snapshot("a".into(), "s".into(), Change::default());
    created.await.unwrap();
    let vm = node.stop("a").await;
    on_disks(node, "write -P 2 0 4k");
    vm
}

fn on_disks(node: &Node, command: &str) {
    for name in DISKS {
        let said = io(&node.folder.0.join("images").join(name), &["-c", command]);
        assert!(!said.contains("failed"), "{name}: {said}");
    }
}

/// Restores a snapshot, and checks that the guest continues from it.
async fn check_restored(node: &Node, name: &str, snapshot: &str) {
    let mut terminal = Terminal::of(&node.vms, name).await;
    terminal.expect("READY").await;
    let restored = node
        .vms
        .restore_snapshot(name.into(), snapshot.into(), Change::default());
    soon(restored).await.unwrap();
    terminal.send("p").await;
    terminal.expect("PONG").await;
    let listed = node.vms.list_snapshots(name.into()).await.unwrap();
    assert_eq!(listed.snapshots.len(), 1, "{listed:?}");
}

#[tokio::test]
async fn a_snapshot_is_restored_after_an_upgrade_of_qemu() {
    let Some(current) = current_qemu() else {
        return;
    };
    let node = Node::of(Folder::new()).await;
    node.create("never-started", nano()).await;
    let hardware = node.hardware("never-started").await;
    assert!(hardware.machine_type.starts_with("pc-q35-"), "{hardware:?}");
    assert_eq!(hardware.cpu_model, "x86-64-v3");
    with_snapshot(&node).await;

    let node = with_qemu(node, &current).await;
    for name in ["a", "never-started"] {
        assert_eq!(
            argument(&node.start(name).await, "-machine"),
            hardware.machine_type
        );
    }
    check_restored(&node, "a", "s").await;
    node.stop("a").await;
    on_disks(&node, "read -P 1 0 4k");
    let output = std::process::Command::new("qemu-img")
        .args(["snapshot", "-l"])
        .arg(node.folder.0.join("images/one"))
        .output();
    let listed = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(
        listed.contains(" s ") && !listed.contains("undo"),
        "{listed}"
    );

    // A machine of the new QEMU starts after a downgrade, with a type that the old QEMU knows.
    node.create("new", nano()).await;
    assert_ne!(node.hardware("new").await, hardware);
    let node = with_qemu(node, QEMU.as_ref()).await;
    node.start("new").await;
    assert_eq!(node.hardware("new").await, hardware);
}

#[tokio::test]
async fn a_machine_of_commit_aaa05ce_gets_the_type_of_its_snapshot() {
    let Some(current) = current_qemu() else {
        return;
    };
    for qemu in [QEMU.as_ref(), &*current] {
        let node = released_node(qemu).await;
        assert_eq!(node.hardware("machine-1").await.machine_type, "");
        node.start("machine-1").await;
        assert_eq!(node.hardware("machine-1").await.machine_type, "pc-q35-7.2");
        check_restored(&node, "machine-1", "before").await;
    }
}

#[tokio::test]
async fn an_adopted_machine_keeps_the_hardware_of_its_process() {
    if !installed(QEMU) {
        return;
    }
    let node = released_node(QEMU.as_ref()).await;
    let vm = node.vms.get("machine-1".into()).await.unwrap().vm;
    // At its start, the daemon ends all processes of stopped machines. Work on snapshots begins only after that search.
    let delete = || {
        node.vms
            .delete_snapshot(vm.name.clone(), "before".into(), Change::default())
    };
    soon(async {
        while delete().await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // This process has the options of commit `aaa05ce`. It holds the lock, so the daemon ends before it starts a process of its own.
    let qemu = std::sync::Arc::clone(node.host.hypervisor());
    let id = MachineId {
        name: vm.name.clone(),
        uuid: vm.uuid.parse().unwrap(),
    };
    let released = Hardware::default().with_cpu_model("qemu64");
    let mut guest = qemu.launch_with(&id, &vm.spec, &released).await.unwrap();
    guest.resume().await.unwrap();
    let expected = guest.hardware().await;
    drop(guest);
    node.vms
        .start(vm.name.clone(), Change::default())
        .await
        .unwrap();
    node.host.close().await;

    let node = Node::of(node.folder).await;
    let vm = until_vm(&node.vms, &vm.name, |vm| vm.state == VmState::Running).await;
    until_adopted(&node, &vm.name).await;
    assert_eq!(argument(&vm, "-machine"), "q35");
    assert!(expected.machine_type.starts_with("pc-q35-"), "{expected:?}");
    assert_eq!(expected.cpu_model, "qemu64");
    assert_eq!(node.hardware(&vm.name).await, expected);
}

#[tokio::test]
async fn a_restore_that_cannot_succeed_changes_nothing() {
    let Some(current) = current_qemu() else {
        return;
    };
    for qemu in [QEMU.as_ref(), &*current] {
        let node = with_qemu(Node::of(Folder::new()).await, qemu).await;
        let vm = with_snapshot(&node).await;
        let vms = &node.vms;
        let original = node.hardware("a").await;
        let run = node.folder.0.join("run").join(vm.uuid.replace('-', ""));
        let check = async |hardware: &Hardware, memory_bytes: u64, is_paused: bool, says: &str| {
            let edited = node.edit("a", hardware.clone(), |it| it.memory_bytes = memory_bytes);
            edited.await.unwrap();
            let mut before = node.start("a").await;
            let mut terminal = Terminal::of(vms, "a").await;
            terminal.expect("READY").await;
            if is_paused {
                vms.pause("a".into(), Change::default()).await.unwrap();
                before = until(vms, "a", VmState::Paused).await;
            }
            let restored = vms.restore_snapshot("a".into(), "s".into(), Change::default());
            check_refused(soon(restored).await, Code::FailedPrecondition, says);
            assert_eq!(vms.get("a".into()).await.unwrap().vm, before);
            vms.resume("a".into(), Change::default()).await.unwrap();
            terminal.send("p").await;
            terminal.expect("PONG").await;
            node.stop("a").await;
            on_disks(&node, "read -P 2 0 4k");
        };
        let other = Hardware::default().with_machine_type("pc-q35-7.1");
        check(
            &other,
            32 << 20,
            false,
            "runs with the machine type pc-q35-7.1",
        )
        .await;
        check(&original, 64 << 20, false, "created with 32 MiB of memory").await;
        // Snapshots of commit `aaa05ce` and of other nodes have no note, so QEMU has to try.
        fs::remove_file(run.join("snapshot-s")).unwrap();
        check(&other, 32 << 20, false, "Machine type received is").await;
        check(&original, 64 << 20, true, "nothing was changed").await;

        node.edit("a", original, |it| it.memory_bytes = 32 << 20)
            .await
            .unwrap();
        node.start("a").await;
        check_restored(&node, "a", "s").await;
    }
}

#[tokio::test]
async fn a_restore_of_disks_that_are_in_use_changes_nothing() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let node = Node::of(Folder::new()).await;
    let vm = with_snapshot(&node).await;
    for (options, disk) in [&[][..], &["-r"]].into_iter().zip(vm.spec.disks) {
        // The program has opened the disk when it prints its prompt.
        let mut user = tokio::process::Command::new("qemu-io")
            .args(options)
            .args(["-f", "qcow2"])
            .arg(node.folder.0.join("images").join(disk.image))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        soon(tokio::io::AsyncReadExt::read_u8(
            user.stdout.as_mut().unwrap(),
        ))
        .await
        .unwrap();
        let restored = node
            .vms
            .restore_snapshot("a".into(), "s".into(), Change::default());
        check_refused(
            restored.await,
            Code::FailedPrecondition,
            "another process uses the disk",
        );
        soon(user.wait()).await.unwrap();
        on_disks(&node, "read -P 2 0 4k");
        node.start("a").await;
        node.stop("a").await;
    }
}

#[tokio::test]
async fn a_crash_of_qemu_during_a_restore_leaves_the_disks_unchanged() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let node = Node::of(Folder::new()).await;
    let vm = with_snapshot(&node).await;
    let run = node.folder.0.join("run").join(vm.uuid.replace('-', ""));
    fs::remove_file(run.join("snapshot-s")).unwrap();
    let edited = node.edit("a", Hardware::default(), |it| it.memory_bytes *= 2);
    edited.await.unwrap();
    let pid = node.start("a").await.process.unwrap().pid;
    let crash = async {
        until_load_fails(&run).await;
        kill(pid as i32);
    };
    let restored = node
        .vms
        .restore_snapshot("a".into(), "s".into(), Change::default());
    let (restored, ()) = soon(async { tokio::join!(restored, crash) }).await;
    check_refused(
        restored,
        Code::FailedPrecondition,
        "its disks are unchanged",
    );
    until(&node.vms, "a", VmState::Failed).await;
    on_disks(&node, "read -P 2 0 4k");
    node.start("a").await;
}

#[tokio::test]
async fn a_guest_with_incomplete_memory_is_not_resumed_by_the_next_daemon() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let node = Node::of(Folder::new()).await;
    let vm = with_snapshot(&node).await;
    let run = node.folder.0.join("run").join(vm.uuid.replace('-', ""));
    fs::remove_file(run.join("snapshot-s")).unwrap();
    let edited = node.edit("a", Hardware::default(), |it| it.memory_bytes *= 2);
    edited.await.unwrap();
    node.start("a").await;
    let close = async {
        until_load_fails(&run).await;
        node.host.close().await;
    };
    let restored = node
        .vms
        .restore_snapshot("a".into(), "s".into(), Change::default());
    let (restored, ()) = soon(async { tokio::join!(restored, close) }).await;
    assert_eq!(restored.unwrap_err().code(), Code::Unavailable);

    let node = Node::of(node.folder).await;
    let reason = until(&node.vms, "a", VmState::Failed).await.reason.unwrap();
    assert!(reason.message.contains("could not be loaded"), "{reason:?}");
    // The start returns the disks to their state before the restore, and removes the way back.
    node.start("a").await;
    node.stop("a").await;
    on_disks(&node, "read -P 2 0 4k");
    assert!(!run.join("blixard.undo").exists() && !run.join("loading").exists());
    let restored = node
        .vms
        .restore_snapshot("a".into(), "s".into(), Change::default());
    soon(restored).await.unwrap();
    on_disks(&node, "read -P 1 0 4k");
    node.start("a").await;
}

/// Waits until QEMU logs that the size of the memory differs, which happens after it has reverted the disks. The daemon runs on the same
/// thread, so it cannot complete its reaction first.
async fn until_load_fails(run: &Path) {
    while !fs::read_to_string(run.join("log"))
        .unwrap()
        .contains("pc.ram")
    {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn migrations_and_backups_carry_the_hardware() {
    let Some(current) = current_qemu() else {
        return;
    };
    let newer = |folder: &Folder| {
        let mut config = folder.config();
        config.binary.clone_from(&current);
        config
    };
    let Some(Pair { a, b, .. }) = &Pair::with(newer).await else {
        return;
    };
    let wanted = Hardware::default()
        .with_cpu_model("x86-64-v2")
        .with_network(Network::Nat);
    for (name, mode) in [("live", MigrationMode::Live), ("cold", MigrationMode::Cold)] {
        a.create(name, nano()).await;
        a.edit(name, wanted.clone(), |_| {}).await.unwrap();
        let hardware = a.hardware(name).await;
        let options = |vm: &Vm| ["-machine", "-cpu", "-netdev"].map(|it| argument(vm, it));
        let before = options(&a.start(name).await);
        a.ping(name).await;
        if mode == MigrationMode::Cold {
            a.stop(name).await;
        }
        let mut events = a.vms.watch(None).await.unwrap();
        migrate(a, name, "b", mode).await;
        until_moved(&mut events).await;
        until_vm(&b.vms, name, |vm| vm.state != VmState::Migrating).await;
        assert_eq!(b.hardware(name).await, hardware);
        assert_eq!(options(&b.start(name).await), before);
    }

    let copy = Folder::new();
    let data = copy.0.join("backup");
    b.host.back_up(&data).await.unwrap();
    let host = blixard_services::vm::VmHost::open(&data, Qemu::open(newer(&copy)).unwrap());
    let restored = host.await.unwrap().get_hardware("live".into()).await;
    assert_eq!(restored.unwrap().hardware, b.hardware("live").await);
}

const DISKS: [&str; 2] = ["one", "two"];
