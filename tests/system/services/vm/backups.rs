//! Backups of the machines of a node, while they run.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::Code;
use blixard_services::vm::{
    Change, Disk, DiskFormat, HostConfig, Vm, VmSpec, VmState, Vms, VmsClient,
};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::vm::{
    node::{Folder, Node, QEMU, nano, until, within_a_minute},
    writer::{files, io, latest, latest_of_instant, overlays, until_written, with_image, writer},
};

async fn start(vms: &VmsClient, name: &str) -> Vm {
    let started = vms.start(name.into(), Change::default());
    soon(started).await.unwrap();
    until(vms, name, VmState::Running).await
}

async fn stop(vms: &VmsClient, name: &str) {
    let stopped = vms.stop(name.into(), Some(Duration::ZERO), Change::default());
    soon(stopped).await.unwrap();
    until(vms, name, VmState::Stopped).await;
}

async fn snapshots(vms: &VmsClient, name: &str) -> Vec<String> {
    let listed = soon(vms.list_snapshots(name.into())).await.unwrap();
    listed.snapshots.into_iter().map(|it| it.name).collect()
}

/// Creates a machine that has written to its disks, has a snapshot, and is stopped.
async fn create_writer(node: &Node, name: &str, data: &str) -> Vm {
    let vms = &node.vms;
    let created = vms.create(name.into(), writer(), Change::default());
    let vm = soon(created).await.unwrap().vm;
    let disks = overlays(&node.folder.0, &vm);
    start(vms, name).await;
    until_written(&disks[1], 20).await;
    let made = vms.create_snapshot(name.into(), "before".into(), Change::default());
    soon(made).await.unwrap();
    until_written(&disks[1], 20).await;
    stop(vms, name).await;
    io(&disks[0], &["-c", &format!("write -P 7 4M {data}")]);
    vm
}

#[tokio::test]
async fn a_backup_says_that_the_restore_of_a_snapshot_was_interrupted() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let folder = Folder::new();
    let config = with_image(&folder);
    let node = Node::with(folder, config).await;
    let vm = create_writer(&node, "rests", "1M").await;
    let own = std::path::Path::new("run").join(vm.uuid.replace('-', ""));
    for (mark, content) in [("restoring", "before"), ("blixard.undo", "")] {
        let (file, saved) = (node.folder.0.join(&own).join(mark), Folder::new());
        fs::write(&file, content).unwrap();
        let copy = saved.0.join("backup");
        let backup = within_a_minute(node.host.back_up(&copy)).await;
        backup.unwrap().unwrap();
        let copied = fs::read_to_string(copy.join(&own).join(mark));
        assert_eq!(copied.unwrap(), content, "{mark}");
        fs::remove_file(file).unwrap();
    }
}

#[tokio::test]
async fn a_backup_has_the_disks_of_one_instant() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let folder = Folder::new();
    let config = with_image(&folder);
    fs::write(folder.0.join("images/raw"), vec![0; 1 << 20]).unwrap();
    let node = Node::with(folder, config).await;
    let vms = &node.vms;
    let rests = create_writer(&node, "rests", "1M").await;
    let runs = create_writer(&node, "runs", "128M").await;
    start(vms, "runs").await;
    let disk = Disk {
        image: "raw".into(),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    soon(vms.create("file".into(), spec, Change::default()))
        .await
        .unwrap();
    let [ours, _] = overlays(&node.folder.0, &runs);
    // The stop may have come between the writes of one number to the two disks. The guest repairs that
    // gap when it has written all slots again.
    until_written(&ours, 20).await;

    let restored = Folder::new();
    let copy = restored.0.join("backup");
    let (before, began) = (latest(&ours), Instant::now());
    let backup = within_a_minute(node.host.back_up(&copy)).await.unwrap();
    let (backup, took) = (backup.unwrap(), began.elapsed());
    let written = latest(&ours) - before;
    println!("128 MiB were copied in {took:?}, while the guest wrote {written} times");
    assert_eq!(backup.machines, ["file", "rests", "runs"]);
    assert_eq!(
        Vec::from_iter(backup.files.iter().map(|it| &it.0)),
        ["nano.elf"]
    );
    assert_eq!(backup.without_snapshots, ["runs"]);
    let [first, second] = overlays(&copy, &runs).map(|disk| latest_of_instant(&disk));
    assert!([second, second + 1].contains(&first), "{first} {second}");
    for (ours, copy) in overlays(&node.folder.0, &rests)
        .iter()
        .zip(overlays(&copy, &rests))
    {
        assert!(fs::read(ours).unwrap() == fs::read(copy).unwrap());
    }
    // The guest was not interrupted.
    assert!(latest(&ours) > first);
    until_written(&ours, 1).await;

    for name in ["run", "machines.redb"] {
        fs::rename(copy.join(name), restored.0.join(name)).unwrap();
    }
    assert!(files(&copy).is_empty());
    let config = with_image(&restored);
    let other = Node::with(restored, config).await;
    assert_eq!(snapshots(&other.vms, "rests").await, ["before"]);
    for vm in [&rests, &runs] {
        let stopped = soon(other.vms.get(vm.name.clone())).await.unwrap().vm;
        assert_eq!((&stopped.uuid, &stopped.spec), (&vm.uuid, &vm.spec));
        assert_eq!((stopped.state, stopped.process), (VmState::Stopped, None));
        let [disk, _] = overlays(&other.folder.0, vm);
        io(&disk, &["-r", "-c", "read -P 7 4M 1M"]);
        let before = latest(&disk);
        start(&other.vms, &vm.name).await;
        // The guest continues with the number that it finds on its disk.
        until_written(&disk, 2).await;
        assert!(latest(&disk) < before + 1000);
    }
}

#[tokio::test]
async fn a_failed_or_cancelled_backup_leaves_nothing_behind() {
    if ![QEMU, "qemu-img", "qemu-io"].into_iter().all(installed) {
        return;
    }
    let folder = Folder::new();
    let mut config = with_image(&folder);
    // With a size limit, QEMU gets an error instead of the signal.
    let program = folder.0.join("qemu");
    let script = format!("#!/bin/sh\ntrap '' XFSZ\nexec {QEMU} \"$@\"\n");
    fs::write(&program, script).unwrap();
    let executable = Command::new("chmod").arg("+x").arg(&program).status();
    assert!(executable.unwrap().success());
    config.binary = program;
    let node = Node::with(folder, config).await;
    create_writer(&node, "a", "128M").await;
    let vm = start(&node.vms, "a").await;
    let [ours, other] = overlays(&node.folder.0, &vm);
    // All blocks to which the guest writes are allocated, so that the limit below does not affect the guest.
    for disk in [&ours, &other] {
        until_written(disk, 20).await;
    }
    let copy = node.folder.0.join("copy");
    let back_up = || within_a_minute(node.host.back_up(&copy));

    // The copy of the disk is larger than the limit. The guest only writes to the start of its own file.
    let pid = Pid::from_raw(vm.process.unwrap().pid as i32);
    let limit = |maximum| {
        let limit = Rlimit {
            current: maximum,
            maximum: None,
        };
        prlimit(pid, Resource::Fsize, limit).unwrap();
    };
    limit(Some(64 << 20));
    let failed = back_up().await.unwrap().unwrap_err();
    assert_eq!(failed.code(), Code::ResourceExhausted, "{failed}");
    assert!(failed.message().contains("machine a"), "{failed}");
    assert!(!copy.exists());
    until_written(&ours, 20).await;
    limit(None);
    // QEMU reports a further error of the failed copy a second later.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(1200) {
        back_up().await.unwrap().unwrap();
        fs::remove_dir_all(&copy).unwrap();
    }

    fs::create_dir(&copy).unwrap();
    fs::write(copy.join("mine"), "").unwrap();
    let refused = back_up().await.unwrap().unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("not empty"), "{refused}");
    fs::remove_file(copy.join("mine")).unwrap();

    // The second call ends while the first one copies the disks. Then the first one is cancelled.
    {
        let mut first = std::pin::pin!(node.host.back_up(&copy));
        let begun = async {
            while files(&copy).is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            done = &mut first => panic!("the backup was too fast: {done:?}"),
            () = begun => {}
        }
        let refused = node.host.back_up(&node.folder.0.join("other")).await;
        let refused = refused.unwrap_err();
        assert!(refused.message().contains("in progress"), "{refused}");
    }
    let removed = async {
        while !files(&copy).is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    within_a_minute(removed).await.unwrap();
    let done = loop {
        match back_up().await.unwrap() {
            Err(status) if status.message().contains("in progress") => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            done => break done.unwrap(),
        }
    };
    assert_eq!(done.machines, ["a"]);

    // Without a job of a backup, snapshots are possible.
    let made = node
        .vms
        .create_snapshot("a".into(), "after".into(), Change::default());
    soon(made).await.unwrap();
    node.host.close().await;
    let full = HostConfig::default().keep_free_bytes(u64::MAX / 2);
    let config = with_image(&node.folder);
    let node = Node::hosted(node.folder, config, full).await;
    let full = node.host.back_up(&node.folder.0.join("new")).await;
    let full = full.unwrap_err();
    assert_eq!(full.code(), Code::ResourceExhausted, "{full}");
    assert!(full.message().contains("must stay free"), "{full}");
    assert!(!node.folder.0.join("new").exists());
}
