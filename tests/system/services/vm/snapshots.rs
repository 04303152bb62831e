//! Snapshots of machines with real disks.

use std::{fs::Permissions, os::unix::fs::PermissionsExt as _, process::Command, time::Duration};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::Code;
use blixard_services::vm::{
    Cause, Change, Disk, DiskFormat, QemuConfig, Vm, VmEvent, VmSpec, VmState, Vms, VmsClient,
};

use crate::vm::node::{Folder, Node, QEMU, Terminal, nano, until, within_a_minute};

fn change() -> Change {
    Change::default()
}

fn disk(image: &str, format: DiskFormat) -> Disk {
    Disk {
        image: image.into(),
        format,
        ..Disk::default()
    }
}

/// Runs a `qemu-io` command on a qcow2 disk, and returns its output.
fn io(node: &Node, image: &str, command: &str) -> String {
    let path = node.folder.0.join("images").join(image);
    let mut io = Command::new("qemu-io");
    let output = io.args(["-f", "qcow2", "-c", command]).arg(path).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn disks_are_restored() {
    let Some(node) = Node::new().await else {
        return;
    };
    if !installed("qemu-img") || !installed("qemu-io") {
        return;
    }
    let images = node.folder.0.join("images");
    // QEMU must not treat parts of the file name as options.
    for name in ["one,read-only=on.qcow2", "two.qcow2"] {
        let mut img = Command::new("qemu-img");
        let made = img
            .args(["create", "-q", "-f", "qcow2"])
            .arg(images.join(name))
            .arg("1M");
        assert!(made.status().unwrap().success());
    }
    std::fs::write(images.join("raw"), vec![0; 1 << 20]).unwrap();
    let names = ["one,read-only=on.qcow2", "two.qcow2"];
    let vms = &node.vms;
    let create = async |name: &str, disks: Vec<Disk>| {
        let spec = VmSpec { disks, ..nano() };
        let created = vms.create(name.into(), spec, Change::default());
        soon(created).await.unwrap();
    };
    create("a", names.map(|name| disk(name, DiskFormat::Qcow2)).into()).await;
    create("bare", Vec::new()).await;
    create("raw", vec![disk("raw", DiskFormat::Raw)]).await;
    let kept = async || {
        let listed = soon(vms.list_snapshots("a".into())).await.unwrap();
        let names = listed.snapshots.into_iter().map(|it| it.name);
        names.collect::<Vec<_>>()
    };
    let create = async |name: &str, snapshot: &str| {
        soon(vms.create_snapshot(name.into(), snapshot.into(), change())).await
    };

    for name in names {
        io(&node, name, "write -P 1 0 4k");
    }
    assert!(create("a", "before").await.unwrap().changed);
    for name in names {
        io(&node, name, "write -P 2 0 4k");
    }
    assert!(
        !create("a", "before").await.unwrap().changed,
        "an existing snapshot is not changed"
    );
    assert!(create("a", "after").await.unwrap().changed);
    assert_eq!(kept().await, ["after", "before"]);

    // A running machine can only be restored to a snapshot with its memory.
    soon(vms.start("a".into(), Change::default()))
        .await
        .unwrap();
    let runs = until(vms, "a", VmState::Running).await;
    let refused = soon(vms.restore_snapshot("a".into(), "before".into(), change())).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("has no memory"), "{refused}");
    assert_eq!(kept().await, ["after", "before"]);
    let zero = Some(Duration::ZERO);
    soon(vms.stop("a".into(), zero, Change::default()))
        .await
        .unwrap();
    until(vms, "a", VmState::Stopped).await;

    let restore_at = async |snapshot: &str, change| {
        soon(vms.restore_snapshot("a".into(), snapshot.into(), change)).await
    };
    let restore = async |snapshot| restore_at(snapshot, change()).await;
    let old = restore_at("before", change().if_version(runs.version));
    let old = old.await.unwrap_err();
    assert_eq!(old.code(), Code::Aborted, "{old}");
    assert_eq!(restore("none").await.unwrap_err().code(), Code::NotFound);
    let read = |byte: u8| {
        for name in names {
            let said = io(&node, name, &format!("read -P {byte} 0 4k"));
            assert!(!said.contains("failed"), "{said}");
        }
    };
    read(2);
    restore("before").await.unwrap();
    read(1);
    restore("after").await.unwrap();
    read(2);
    // A snapshot that only one disk has does not count, and can be completed.
    let first = images.join(names[1]);
    let mut img = Command::new("qemu-img");
    let made = img.args(["snapshot", "-c", "half"]).arg(&first);
    assert!(made.status().unwrap().success());
    assert_eq!(kept().await, ["after", "before"]);
    assert!(create("a", "half").await.unwrap().changed);
    let deleted = vms.delete_snapshot("a".into(), "before".into(), change());
    assert!(soon(deleted).await.unwrap().changed);
    let deleted = vms.delete_snapshot("a".into(), "before".into(), change());
    assert!(!soon(deleted).await.unwrap().changed);
    assert_eq!(kept().await, ["after", "half"]);

    for (name, says) in [("bare", "nothing to keep"), ("raw", "only qcow2")] {
        let refused = create(name, "x").await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        assert!(refused.message().contains(says), "{refused}");
    }
    // QEMU would take a number for its own id of a snapshot.
    for bad in ["../x", "1"] {
        let named = create("a", bad).await.unwrap_err();
        assert_eq!(named.code(), Code::InvalidArgument, "{bad}");
    }
    assert_eq!(
        create("nobody", "x").await.unwrap_err().code(),
        Code::NotFound
    );
}

/// Waits until a process has used the processor for a while, as a busy guest does soon.
async fn has_worked(pid: u32) {
    let ticks = || -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let (_, rest) = stat.rsplit_once(") ").unwrap();
        rest.split(' ').nth(11).unwrap().parse().unwrap()
    };
    let before = ticks();
    while ticks() < before + 20 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Restoring a running machine resets its guest and its disks to the same moment.
#[tokio::test]
async fn a_running_machine_is_restored() {
    let Some(node) = Node::new().await else {
        return;
    };
    if !installed("qemu-img") || !installed("qemu-io") {
        return;
    }
    let vms = &node.vms;
    let mut disks = Vec::new();
    for name in ["one", "two"] {
        let mut img = Command::new("qemu-img");
        let path = node.folder.0.join("images").join(name);
        let made = img
            .args(["create", "-q", "-f", "qcow2"])
            .arg(path)
            .arg("1M");
        assert!(made.status().unwrap().success());
        disks.push(disk(name, DiskFormat::Qcow2));
    }
    let spec = VmSpec { disks, ..nano() };
    soon(vms.create("a".into(), spec, Change::default()))
        .await
        .unwrap();
    let start = async || {
        soon(vms.start("a".into(), Change::default()))
            .await
            .unwrap();
        until(vms, "a", VmState::Running).await
    };
    let pid = start().await.process.unwrap().pid;
    let mut terminal = Terminal::of(vms, "a").await;
    terminal.expect("READY").await;
    let create = async |name: &str| {
        let created = soon(vms.create_snapshot("a".into(), name.into(), change())).await;
        created.unwrap().changed
    };
    let mut events = soon(vms.watch(None)).await.unwrap();
    while soon(events.next()).await.unwrap().unwrap().event != VmEvent::Synced {}
    assert!(create("well").await);
    assert!(!create("well").await, "an existing snapshot is not changed");
    let kept = soon(vms.list_snapshots("a".into())).await.unwrap();
    assert!(kept.snapshots[0].memory_bytes > 100_000, "{kept:?}");

    // The guest spins and no longer answers, until it is restored.
    let restore = async |name: &str| {
        let restored = vms.restore_snapshot("a".into(), name.into(), change());
        soon(restored).await
    };
    for _ in 0..2 {
        terminal.send("p").await;
        terminal.expect("PONG").await;
        terminal.send("s").await;
        has_worked(pid).await;
        restore("well").await.unwrap();
    }
    terminal.send("p").await;
    terminal.expect("PONG").await;
    assert_eq!(restore("none").await.unwrap_err().code(), Code::NotFound);
    // A paused machine stays paused.
    soon(vms.pause("a".into(), Change::default()))
        .await
        .unwrap();
    let held = until(vms, "a", VmState::Paused).await;
    assert!(create("held").await);
    let vm = soon(vms.get("a".into())).await.unwrap().vm;
    assert_eq!(vm, held, "creating a snapshot does not change the machine");
    restore("well").await.unwrap();
    let vm = soon(vms.get("a".into())).await.unwrap().vm;
    assert!(
        vm.version > held.version,
        "restoring a snapshot changes the version"
    );
    let version = vm.version;
    assert_eq!(
        vm,
        Vm { version, ..held },
        "the state of the machine is the same"
    );
    soon(vms.resume("a".into(), Change::default()))
        .await
        .unwrap();
    terminal.send("p").await;
    terminal.expect("PONG").await;
    let deleted = vms.delete_snapshot("a".into(), "held".into(), change());
    assert!(soon(deleted).await.unwrap().changed);

    // Without a process, only the disks are restored.
    let zero = Some(Duration::ZERO);
    soon(vms.stop("a".into(), zero, Change::default()))
        .await
        .unwrap();
    until(vms, "a", VmState::Stopped).await;
    restore("well").await.unwrap();
    start().await;
    Terminal::of(vms, "a").await.expect("READY").await;
    restore("well").await.unwrap();
}

/// The overlay of an image is in the folder of the machine, and stores the snapshots.
#[tokio::test]
async fn the_overlay_of_an_image_is_restored() {
    if !installed(QEMU) || !installed("qemu-img") {
        return;
    }
    let folder = Folder::new();
    let base = folder.0.join("base");
    std::fs::write(&base, vec![7; 1 << 20]).unwrap();
    let find = move |_| {
        let base = base.clone();
        async move { Ok(base) }
    };
    let config = folder.config().bases(find, |_| false);
    let node = Node::with(folder, config).await;
    let vms = &node.vms;
    let disk = Disk {
        base: "07".repeat(32),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    soon(vms.create("a".into(), spec, Change::default()))
        .await
        .unwrap();
    let early = soon(vms.create_snapshot("a".into(), "x".into(), change())).await;
    let early = early.unwrap_err();
    assert_eq!(early.code(), Code::FailedPrecondition, "{early}");
    assert!(early.message().contains("never run"), "{early}");
    let runs = async || {
        soon(vms.start("a".into(), Change::default()))
            .await
            .unwrap();
        until(vms, "a", VmState::Running).await;
        let zero = Some(Duration::ZERO);
        soon(vms.stop("a".into(), zero, Change::default()))
            .await
            .unwrap();
        until(vms, "a", VmState::Stopped).await;
    };
    runs().await;
    let made = soon(vms.create_snapshot("a".into(), "x".into(), change())).await;
    assert!(made.unwrap().changed);
    runs().await;
    soon(vms.restore_snapshot("a".into(), "x".into(), change()))
        .await
        .unwrap();
    runs().await;
    let kept = soon(vms.list_snapshots("a".into())).await.unwrap();
    assert_eq!(kept.snapshots.len(), 1);
}

/// Returns a configuration whose image tool blocks before it restores the second disk while the file `waits` exists,
/// and fails while the file `fails` exists.
fn slow_tool(folder: &Folder) -> QemuConfig {
    let tool = folder.0.join("slow-img");
    let (waits, fails) = (folder.0.join("waits"), folder.0.join("fails"));
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in \"snapshot -a\"*two*)\n\
         while [ -e '{}' ]; do sleep 0.01; done\n\
         [ -e '{}' ] && {{ echo 'No space left on device' >&2; exit 1; }};;\n\
         esac\nexec qemu-img \"$@\"\n",
        waits.display(),
        fails.display()
    );
    std::fs::write(&tool, script).unwrap();
    std::fs::set_permissions(&tool, Permissions::from_mode(0o755)).unwrap();
    let mut config = folder.config();
    config.image_tool = tool;
    config
}

/// A machine starts only if all its disks were restored.
#[tokio::test]
async fn no_guest_starts_with_partly_restored_disks() {
    if !installed(QEMU) || !installed("qemu-img") || !installed("qemu-io") {
        return;
    }
    let folder = Folder::new();
    let names = ["one", "two"];
    for name in names {
        let mut img = Command::new("qemu-img");
        let path = folder.0.join("images").join(name);
        let made = img.args(["create", "-q", "-f", "qcow2"]);
        assert!(made.arg(path).arg("1M").status().unwrap().success());
    }
    let config = slow_tool(&folder);
    let node = Node::with(folder, config).await;
    let [waits, fails] = ["waits", "fails"].map(|name| node.folder.0.join(name));
    let vms = &node.vms;
    let spec = VmSpec {
        disks: names.map(|name| disk(name, DiskFormat::Qcow2)).into(),
        ..nano()
    };
    let created = soon(vms.create("a".into(), spec, change())).await.unwrap();
    let run = node.folder.0.join("run");
    let note = run.join(created.vm.uuid.replace('-', "")).join("restoring");
    for name in names {
        io(&node, name, "write -P 1 0 4k");
    }
    let kept = vms.create_snapshot("a".into(), "s".into(), change());
    soon(kept).await.unwrap();
    let written = || {
        for name in names {
            io(&node, name, "write -P 2 0 4k");
        }
    };
    let restored = |node: &Node| {
        for name in names {
            let said = io(node, name, "read -P 1 0 4k");
            assert!(!said.contains("failed"), "{name}: {said}");
        }
    };
    let restore = |vms: &VmsClient| {
        let vms = vms.clone();
        async move {
            let restored = vms.restore_snapshot("a".into(), "s".into(), change());
            soon(restored).await
        }
    };
    let zero = Some(Duration::ZERO);

    // A start waits for the restoration.
    written();
    std::fs::write(&waits, "").unwrap();
    let restoring = tokio::spawn(restore(vms));
    let begun = async {
        while !note.exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    within_a_minute(begun).await.unwrap();
    soon(vms.start("a".into(), change())).await.unwrap();
    std::fs::remove_file(&waits).unwrap();
    restoring.await.unwrap().unwrap();
    until(vms, "a", VmState::Running).await;
    soon(vms.stop("a".into(), zero, change())).await.unwrap();
    until(vms, "a", VmState::Stopped).await;
    restored(&node);

    // An interrupted restoration has to be completed before the machine can start, also with the next daemon.
    written();
    std::fs::write(&fails, "").unwrap();
    let full = restore(vms).await.unwrap_err();
    assert_eq!(full.code(), Code::ResourceExhausted, "{full}");
    let mixed = vms.create_snapshot("a".into(), "mixed".into(), change());
    let mixed = soon(mixed).await.unwrap_err();
    assert_eq!(mixed.code(), Code::FailedPrecondition, "{mixed}");
    let node = node.reopened().await;
    let vms = &node.vms;
    soon(vms.start("a".into(), change())).await.unwrap();
    let failed = until(vms, "a", VmState::Failed).await;
    let reason = failed.reason.unwrap();
    assert_eq!(reason.cause, Cause::StartFailed);
    assert!(reason.message.contains("restore it again"), "{reason:?}");
    restore(vms).await.unwrap();
    restored(&node);
    soon(vms.start("a".into(), change())).await.unwrap();
    until(vms, "a", VmState::Running).await;
}
