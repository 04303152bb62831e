//! Stopped machines take their disks along to another node, or stay unchanged.

use std::{
    fs,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::{Code, Status};
use blixard_services::vm::{
    Cause, Change, Disk, DiskFormat, HostConfig, MigrationMode, Qemu, QemuConfig, Vm, VmSpec,
    VmState, Vms,
    backend::{Hypervisor as _, MachineId},
};

use crate::vm::{
    migrate::{Pair, migrate, until_moved},
    node::{Folder, Node, Terminal, nano, until, until_gone, until_vm},
};

const MIB: u64 = 1 << 20;

fn file(image: &str, format: DiskFormat) -> Disk {
    Disk {
        image: image.into(),
        format,
        ..Disk::default()
    }
}

fn run(program: &str, arguments: &[&str], path: &Path) {
    let output = Command::new(program).args(arguments).arg(path).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Creates a machine with a raw disk that is mostly empty, and a qcow2 disk in a subfolder.
async fn create(node: &Node, name: &str) -> Vm {
    let images = node.folder.0.join("images");
    fs::create_dir_all(images.join("deep")).unwrap();
    let raw = fs::File::create(images.join("raw")).unwrap();
    raw.set_len(64 * MIB).unwrap();
    raw.write_all_at(&[7; 100_000], 40 * MIB).unwrap();
    let qcow2 = images.join("deep/qcow2");
    fs::write(&qcow2, "").unwrap();
    let make = ["convert", "-f", "raw", "-O", "qcow2"];
    run(
        "qemu-img",
        &[&make[..], &[images.join("raw").to_str().unwrap()]].concat(),
        &qcow2,
    );
    let disks = vec![
        file("raw", DiskFormat::Raw),
        file("deep/qcow2", DiskFormat::Qcow2),
    ];
    let spec = VmSpec { disks, ..nano() };
    let created = node.vms.create(name.into(), spec, Change::default());
    soon(created).await.unwrap().vm
}

fn has_disks(node: &Node) -> bool {
    let images = node.folder.0.join("images");
    let found = ["raw", "deep/qcow2"].map(|name| images.join(name).exists());
    assert_eq!(found[0], found[1]);
    found[0]
}

/// Returns all files below the image folder of a node.
fn files(node: &Node) -> Vec<PathBuf> {
    let (mut found, mut folders) = (Vec::new(), vec![node.folder.0.join("images")]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => folders.push(path),
                false => found.push(path),
            }
        }
    }
    found.sort();
    found
}

async fn runs_and_stops(node: &Node, name: &str) {
    soon(node.vms.start(name.into(), Change::default()))
        .await
        .unwrap();
    until(&node.vms, name, VmState::Running).await;
    let zero = Some(Duration::ZERO);
    soon(node.vms.stop(name.into(), zero, Change::default()))
        .await
        .unwrap();
    until(&node.vms, name, VmState::Stopped).await;
}

#[tokio::test]
async fn disks_move_there_and_back() {
    if !installed("qemu-img") {
        return;
    }
    let Some(pair) = Pair::new().await else {
        return;
    };
    let (a, b) = (&pair.a, &pair.b);
    let before = create(a, "web").await;
    let read = |node: &Node| {
        let images = node.folder.0.join("images");
        ["raw", "deep/qcow2"].map(|name| fs::read(images.join(name)).unwrap())
    };
    let content = read(a);
    for (from, to, name) in [(a, b, "b"), (b, a, "a")] {
        let mut events = soon(from.vms.watch(None)).await.unwrap();
        migrate(from, "web", name, MigrationMode::Unspecified).await;
        let (_, moved) = until_moved(&mut events).await;
        assert_eq!(moved.held, None);
        let vm = until(&to.vms, "web", VmState::Stopped).await;
        assert_eq!(
            (vm.uuid, vm.spec),
            (before.uuid.clone(), before.spec.clone())
        );
        assert_eq!(read(to), content);
        let room = fs::metadata(to.folder.0.join("images/raw"))
            .unwrap()
            .blocks()
            * 512;
        assert!(room < MIB, "empty parts of the disk use space: {room}");
        assert!(!has_disks(from), "the disks have left this node");
    }
    assert_eq!(files(b).len(), 1, "{:?}", files(b));
    runs_and_stops(a, "web").await;
}

#[tokio::test]
async fn a_machine_whose_disks_cannot_move_stays_unchanged() {
    if !installed("qemu-img") {
        return;
    }
    let full = |config: HostConfig| config.keep_free_bytes(u64::MAX / 2);
    for (config, taken, says) in [
        (full as fn(HostConfig) -> HostConfig, false, "make room"),
        (|config| config, true, "another file of that name"),
    ] {
        let Some(pair) = Pair::hosted(Folder::config, config).await else {
            return;
        };
        let (a, b) = (&pair.a, &pair.b);
        create(a, "web").await;
        if taken {
            fs::write(b.folder.0.join("images/raw"), "mine").unwrap();
        }
        let (ours, theirs) = (files(a), files(b));
        migrate(a, "web", "b", MigrationMode::Cold).await;
        let vm = until_vm(&a.vms, "web", |vm| vm.state != VmState::Migrating).await;
        let reason = vm.reason.unwrap();
        assert_eq!(
            (vm.state, reason.cause),
            (VmState::Stopped, Cause::NotMoved)
        );
        assert!(reason.message.contains(says), "{reason:?}");
        until_gone(&b.vms, "web").await;
        assert_eq!((files(a), files(b)), (ours, theirs));
        runs_and_stops(a, "web").await;
    }
}

/// A disk that another machine uses as well is copied, and also stays.
#[tokio::test]
async fn a_disk_of_two_machines_is_copied() {
    if !installed("qemu-img") {
        return;
    }
    let Some(pair) = Pair::new().await else {
        return;
    };
    let (a, b) = (&pair.a, &pair.b);
    create(a, "web").await;
    let spec = VmSpec {
        disks: vec![Disk {
            read_only: true,
            ..file("link", DiskFormat::Qcow2)
        }],
        ..nano()
    };
    // The host refuses a second user of the file, so the link appears later.
    let link = a.folder.0.join("images/link");
    let relink = || std::os::unix::fs::symlink("deep/qcow2", &link).unwrap();
    let create_other = || {
        soon(
            a.vms
                .create("other".into(), spec.clone(), Change::default()),
        )
    };
    relink();
    assert!(
        create_other()
            .await
            .unwrap_err()
            .message()
            .contains("is a disk of the machine web")
    );
    fs::remove_file(&link).unwrap();
    fs::copy(a.folder.0.join("images/deep/qcow2"), &link).unwrap();
    create_other().await.unwrap();
    fs::remove_file(&link).unwrap();
    relink();
    let mut events = soon(a.vms.watch(None)).await.unwrap();
    migrate(a, "web", "b", MigrationMode::Cold).await;
    until_moved(&mut events).await;
    assert!(has_disks(b));
    let images = a.folder.0.join("images");
    assert!(!images.join("raw").exists() && images.join("deep/qcow2").exists());
    runs_and_stops(a, "other").await;
}

fn with_base(folder: &Folder, there: bool) -> QemuConfig {
    let base = folder.0.join("base");
    fs::write(&base, vec![7; MIB as usize]).unwrap();
    let find = move |_| {
        let base = base.clone();
        async move {
            match there {
                true => Ok(base),
                false => Err(Status::not_found("there is no such image: get it")),
            }
        }
    };
    folder.config().bases(find, |_| false)
}

/// Disks that are based on an image need the image unchanged and in its place.
#[tokio::test]
async fn a_disk_that_became_an_image_is_read_only_and_stays() {
    if !installed("qemu-img") {
        return;
    }
    let prepare = |folder: &Folder| {
        let find = |_| async { Err(Status::not_found("no disk is based on an image here")) };
        let is_image = |file: &Path| file.with_extension("is-image").exists();
        folder.config().bases(find, is_image)
    };
    let Some(pair) = Pair::of([&prepare, &Folder::config], |it| it).await else {
        return;
    };
    let (a, b) = (&pair.a, &pair.b);
    let spec = create(a, "web").await.spec;
    let images = a.folder.0.join("images");
    fs::write(images.join("raw.is-image"), "").unwrap();
    let refused = a.vms.create("other".into(), spec, Change::default());
    let refused = soon(refused).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    soon(a.vms.start("web".into(), Change::default()))
        .await
        .unwrap();
    let failed = until(&a.vms, "web", VmState::Failed).await;
    let message = failed.reason.unwrap().message;
    assert!(message.contains("shared as an image"), "{message}");

    let mut events = soon(a.vms.watch(None)).await.unwrap();
    migrate(a, "web", "b", MigrationMode::Cold).await;
    until_moved(&mut events).await;
    assert!(has_disks(b));
    assert!(images.join("raw").exists() && !images.join("deep/qcow2").exists());
}

/// The overlay of an image moves along, and the other node must have the image.
#[tokio::test]
async fn an_overlay_moves_only_to_a_node_with_its_image() {
    if !installed("qemu-img") || !installed("qemu-io") {
        return;
    }
    for there in [true, false] {
        let folders = |folder: &Folder| with_base(folder, there);
        let Some(pair) = Pair::of([&|folder| with_base(folder, true), &folders], |it| it).await
        else {
            return;
        };
        let (a, b) = (&pair.a, &pair.b);
        let disk = Disk {
            base: "07".repeat(32),
            format: DiskFormat::Raw,
            ..Disk::default()
        };
        let spec = VmSpec {
            disks: vec![disk],
            ..nano()
        };
        let created = a.vms.create("web".into(), spec, Change::default());
        let uuid = soon(created).await.unwrap().vm.uuid.replace('-', "");
        runs_and_stops(a, "web").await;
        let overlay = |node: &Node| node.folder.0.join(format!("run/{uuid}/disk0.qcow2"));
        let written = ["-f", "qcow2", "-c", "write -P 5 4k 4k"];
        run("qemu-io", &written, &overlay(a));
        let content = fs::read(overlay(a)).unwrap();
        let mut events = soon(a.vms.watch(None)).await.unwrap();
        migrate(a, "web", "b", MigrationMode::Cold).await;
        if there {
            until_moved(&mut events).await;
            assert_eq!(fs::read(overlay(b)).unwrap(), content);
            assert!(!overlay(a).exists());
            runs_and_stops(b, "web").await;
            continue;
        }
        let vm = until_vm(&a.vms, "web", |vm| vm.state != VmState::Migrating).await;
        let message = vm.reason.unwrap().message;
        assert!(message.contains("no such image: get it"), "{message}");
        assert!(overlay(a).exists());
        let gone = soon(b.vms.get("web".into())).await.unwrap_err();
        assert_eq!(gone.code(), Code::NotFound);
    }
}

/// Disk files and overlays move there and back while their machine runs.
#[tokio::test]
async fn disks_move_while_their_machine_runs() {
    if !installed("qemu-img") || !installed("qemu-io") {
        return;
    }
    let based = |folder: &Folder| with_base(folder, true);
    let Some(pair) = Pair::of([&based, &based], |it| it).await else {
        return;
    };
    let (a, b) = (&pair.a, &pair.b);
    let vms = &a.vms;
    let mut spec = create(a, "only-for-its-disks").await.spec;
    let gone = vms.delete("only-for-its-disks".into(), false, Change::default());
    soon(gone).await.unwrap();
    spec.disks.push(Disk {
        base: "07".repeat(32),
        format: DiskFormat::Raw,
        ..Disk::default()
    });
    let uuid = {
        let created = vms.create("web".into(), spec, Change::default());
        soon(created).await.unwrap().vm.uuid.replace('-', "")
    };
    let overlay = |node: &Node| node.folder.0.join(format!("run/{uuid}/disk2.qcow2"));
    let io = ["-f", "qcow2", "-c"];
    runs_and_stops(a, "web").await;
    run(
        "qemu-io",
        &[&io[..], &["write -P 5 4k 4k"]].concat(),
        &overlay(a),
    );
    soon(vms.start("web".into(), Change::default()))
        .await
        .unwrap();
    until(vms, "web", VmState::Running).await;
    Terminal::of(vms, "web").await.expect("READY").await;

    for (from, to, name) in [(a, b, "b"), (b, a, "a"), (a, b, "b")] {
        let mut events = soon(from.vms.watch(None)).await.unwrap();
        migrate(from, "web", name, MigrationMode::Live).await;
        let (_, moved) = until_moved(&mut events).await;
        println!(
            "downtime of a tiny guest with disks: {:?}",
            moved.held.unwrap()
        );
        until(&to.vms, "web", VmState::Running).await;
        let mut terminal = Terminal::of(&to.vms, "web").await;
        terminal.send("p").await;
        terminal.expect("PONG").await;
        assert!(has_disks(to) && !has_disks(from));
        assert!(!overlay(from).exists());
    }
    let zero = Some(Duration::ZERO);
    soon(b.vms.stop("web".into(), zero, Change::default()))
        .await
        .unwrap();
    until(&b.vms, "web", VmState::Stopped).await;
    let images = b.folder.0.join("images");
    let raw = fs::read(images.join("raw")).unwrap();
    assert!(raw[40 << 20..][..100_000].iter().all(|byte| *byte == 7));
    let raw = images.join("raw");
    let compare = ["compare", "-f", "raw", "-F", "qcow2", raw.to_str().unwrap()];
    run("qemu-img", &compare, &images.join("deep/qcow2"));
    run(
        "qemu-io",
        &[&io[..], &["read -P 5 4k 4k"]].concat(),
        &overlay(b),
    );
    let room = fs::metadata(raw).unwrap().blocks() * 512;
    assert!(room < MIB, "empty parts of the disk use space: {room}");
}

/// Snapshots are stored in the disk files, and a live migration does not preserve them.
#[tokio::test]
async fn a_running_machine_with_snapshots_stays() {
    if !installed("qemu-img") {
        return;
    }
    let Some(pair) = Pair::new().await else {
        return;
    };
    let a = &pair.a;
    create(a, "disks").await;
    soon(a.vms.delete("disks".into(), false, Change::default()))
        .await
        .unwrap();
    let spec = VmSpec {
        disks: vec![file("deep/qcow2", DiskFormat::Qcow2)],
        ..nano()
    };
    soon(a.vms.create("web".into(), spec, Change::default()))
        .await
        .unwrap();
    soon(
        a.vms
            .create_snapshot("web".into(), "s".into(), Change::default()),
    )
    .await
    .unwrap();
    soon(a.vms.start("web".into(), Change::default()))
        .await
        .unwrap();
    until(&a.vms, "web", VmState::Running).await;
    migrate(a, "web", "b", MigrationMode::Live).await;
    let vm = until_vm(&a.vms, "web", |vm| vm.state != VmState::Migrating).await;
    let message = vm.reason.unwrap().message;
    assert_eq!(vm.state, VmState::Running);
    assert!(message.contains("the snapshots s of web"), "{message}");
}

/// Listing the snapshots of a machine must not publish a disk that is still arriving.
#[tokio::test]
async fn listing_snapshots_keeps_an_arriving_disk_hidden() {
    let folder = Folder::new();
    let qemu = Qemu::open(folder.config()).unwrap();
    let id = MachineId {
        name: "a".into(),
        uuid: "5e9c4e1b-2a7f-4c0e-8f3b-6d0e0c1c9d11".parse().unwrap(),
    };
    let spec = VmSpec {
        disks: vec![file("disk", DiskFormat::Qcow2)],
        ..nano()
    };
    let comes = qemu.places(&id, &spec).unwrap().remove(0).file;
    fs::write(&comes, "a half").unwrap();
    qemu.snapshots(&id, &spec).await.unwrap_err();
    assert!(comes.exists() && !folder.0.join("images/disk").exists());
}
