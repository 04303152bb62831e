//! Conditions of real hosts: KVM that appears late, control groups, a restricted `/proc`, reboots and full disks.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Code, Dispatch,
    call::{Request, Response},
};
use blixard_services::vm::{
    Accelerator, Cause, Change, DesiredState, HostConfig, MigrationMode, Qemu, Vm, VmEvent, VmSpec,
    VmState, Vms, backend::Hypervisor as _,
};

use crate::vm::{
    migrate::migrate,
    namespace::{enter, shell},
    node::{Folder, Node, QEMU, argument, check_refused, kill, nano, until, until_vm},
    upgraded::current_qemu,
    writer::{overlays, until_written, with_image, writer},
};

#[tokio::test]
async fn kvm_is_detected_when_its_device_appears_or_changes() {
    if !enter() {
        return;
    }
    let folder = Folder::new();
    shell(&format!(
        "cd {}; mkdir dev; mount -t tmpfs none dev
         for name in null urandom; do touch dev/$name; mount --bind /dev/$name dev/$name; done
         mount --rbind dev /dev",
        folder.0.display()
    ));
    // This QEMU pretends that KVM works if the group may use the device.
    let mut config = folder.config();
    config.accelerator = Accelerator::Auto;
    config.binary = folder.0.join("qemu");
    let script = format!(
        r#"#!/bin/sh
for word; do
    shift
    case $word in
        kvm) [ "$(stat -c %a /dev/kvm)" = 660 ] || exit 1; word=tcg,tb-size=33;;
        host) word=qemu64;;
    esac
    set -- "$@" "$word"
done
exec {QEMU} "$@"
"#
    );
    fs::write(&config.binary, script).unwrap();
    fs::set_permissions(&config.binary, Permissions::from_mode(0o755)).unwrap();
    let node = Node::with(folder, config.clone()).await;
    node.create("a", nano()).await;
    for (change, expected) in [
        ("true", Accelerator::Tcg),
        ("touch /dev/kvm; chmod 660 /dev/kvm", Accelerator::Kvm),
        ("chmod 600 /dev/kvm", Accelerator::Tcg),
        ("chmod 660 /dev/kvm", Accelerator::Kvm),
        ("rm /dev/kvm", Accelerator::Tcg),
    ] {
        shell(change);
        let has_kvm = argument(&node.start("a").await, "-accel") == "tcg,tb-size=33";
        assert_eq!(has_kvm, expected == Accelerator::Kvm, "{change}");
        node.stop("a").await;
    }
    // The result that a previous daemon has stored does not apply either.
    shell("touch /dev/kvm; chmod 660 /dev/kvm");
    let found = Qemu::open(config).unwrap().accelerator().await.unwrap();
    assert_eq!(found, Accelerator::Kvm);
    shell(&format!("umount --lazy {}/dev", node.folder.0.display()));
}

#[tokio::test]
async fn the_limit_of_the_control_group_is_the_memory_of_the_node() {
    if !enter() {
        return;
    }
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
    let versions = [
        ("0::", "memory.max"),
        (":memory:", "memory/memory.limit_in_bytes"),
    ];
    let versions: Vec<_> = versions.iter().filter(|it| groups.contains(it.0)).collect();
    assert!(!versions.is_empty(), "{groups}");
    for (_, file) in versions {
        // Ordinary files replace the hierarchy, so that no real group is changed.
        shell(&format!(
            "mount -t tmpfs none /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir memory; echo {} >{file}",
            64 << 20
        ));
        let node = Node::of(Folder::new()).await;
        assert_eq!(node.vms.resources().await.unwrap().memory_bytes, 56 << 20);
        let large = VmSpec {
            memory_bytes: 65 << 20,
            ..nano()
        };
        let created = node.vms.create("large".into(), large, Change::default());
        check_refused(created.await, Code::InvalidArgument, "16 to 64 MiB");
        node.running("a").await;
        node.create("b", nano()).await;
        let started = node.vms.start("b".into(), Change::default()).await;
        check_refused(started, Code::ResourceExhausted, "of the 56 MiB");
    }
}

#[tokio::test]
async fn machines_run_and_are_adopted_without_the_system_files_of_proc() {
    if !enter() {
        return;
    }
    let folder = Folder::new();
    let memory_bytes = Qemu::open(folder.config()).unwrap().memory_bytes();
    let before = Node::of(folder).await;
    let first = before.running("first").await;
    shell("mount -t proc -o subset=pid proc /proc; [ ! -e /proc/sys ]; [ ! -e /proc/meminfo ]");
    let node = before.reopened().await;
    let second = node.running("second").await;
    let resources = node.vms.resources().await.unwrap();
    assert_eq!(resources.memory_bytes, memory_bytes);
    assert_eq!(resources.machines.len(), 2);

    let node = node.reopened().await;
    for vm in [&first, &second] {
        until_adopted(&node, &vm.name).await;
        let now = node.vms.get(vm.name.clone()).await.unwrap().vm;
        assert_eq!(now.process.unwrap().pid, vm.process.as_ref().unwrap().pid);
        node.ping(&vm.name).await;
    }
    // A killed machine is not taken for one that a reboot has ended.
    node.host.close().await;
    kill(second.process.unwrap().pid as i32);
    let node = Node::of(node.folder).await;
    until(&node.vms, "second", VmState::Failed).await;

    let node = after_power_failure(node, "mount -t tmpfs none /sys", HostConfig::default()).await;
    until_restarted(&node, &first).await;
}

#[tokio::test]
async fn machines_that_should_run_are_started_after_a_power_failure() {
    if !enter() {
        return;
    }
    let folder = Folder::new();
    let (config, host) = (
        folder.config(),
        HostConfig::default().nodes(|_| Ok(Channel::new(Silent))),
    );
    let node = Node::hosted(folder, config, host).await;
    let (a, b) = (node.running("a").await, node.running("b").await);
    migrate(&node, "b", "silent", MigrationMode::Live).await;
    node.running("stopped").await;
    let stopped = node.stop("stopped").await;
    let created = node.create("created", nano()).await;
    node.running("paused").await;
    node.vms
        .pause("paused".into(), Change::default())
        .await
        .unwrap();
    until(&node.vms, "paused", VmState::Paused).await;
    let reboot = |id: u32| {
        format!(
            "echo {id} >$TMPDIR/{id}; mount --bind $TMPDIR/{id} /proc/sys/kernel/random/boot_id"
        )
    };

    let node = after_power_failure(node, &reboot(1), HostConfig::default()).await;
    let (a, b) = (
        until_restarted(&node, &a).await,
        until_restarted(&node, &b).await,
    );
    let paused = until(&node.vms, "paused", VmState::Failed).await;
    assert_eq!(paused.reason.unwrap().cause, Cause::Lost);
    for vm in [stopped, created] {
        assert_eq!(node.vms.get(vm.name.clone()).await.unwrap().vm, vm);
    }

    // After the next reboot, the node has memory for only one of the two machines.
    let less = HostConfig::default().memory_bytes(40 << 20);
    let node = after_power_failure(node, &reboot(2), less).await;
    let lacks_memory = |vm: &Vm| {
        let reason = vm.reason.as_ref();
        reason.is_some_and(|reason| reason.message.contains("of memory"))
    };
    let mut results = Vec::new();
    for old in [a, b] {
        // A machine that is started again is reported as failed first.
        let is_over = |vm: &Vm| {
            vm.version > old.version && (vm.state == VmState::Running || lacks_memory(vm))
        };
        results.push(until_vm(&node.vms, &old.name, is_over).await);
    }
    results.sort_by_key(|vm| vm.state);
    assert_eq!(
        (results[0].state, results[1].state),
        (VmState::Running, VmState::Failed)
    );
    let message = &results[1].reason.as_ref().unwrap().message;
    assert!(message.contains("needs 32 MiB of memory"), "{message}");
}

#[tokio::test]
async fn a_full_disk_is_reported_with_the_installed_qemu() {
    if enter() {
        check_full_disk(QEMU.as_ref()).await;
    }
}

#[tokio::test]
async fn a_full_disk_is_reported_with_a_current_qemu() {
    if let Some(qemu) = current_qemu()
        && enter()
    {
        check_full_disk(&qemu).await;
    }
}

/// The records are on the same disk as the machine, as in the default layout of a node.
async fn check_full_disk(qemu: &Path) {
    shell("mount -t tmpfs -o size=32m none $TMPDIR");
    let folder = Folder::new();
    let mut config = with_image(&folder);
    config.binary = qemu.into();
    let node = Node::with(folder, config).await;
    let vm = node.create("a", writer()).await;
    let [disk, _] = overlays(&node.folder.0, &vm);
    node.start("a").await;
    until_written(&disk, 20).await;
    // After a snapshot, the guest needs new clusters for its writes.
    node.vms.pause("a".into(), Change::default()).await.unwrap();
    until(&node.vms, "a", VmState::Paused).await;
    let snapshot = node
        .vms
        .create_snapshot("a".into(), "s".into(), Change::default());
    snapshot.await.unwrap();
    let filler = node.folder.0.join("filler");
    let error = fs::write(&filler, vec![1; 32 << 20]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);

    // QEMU 10 reports only the first error of each second.
    for _ in 0..3 {
        let resumed = node
            .vms
            .resume("a".into(), Change::default())
            .await
            .unwrap();
        let mut events = node.vms.watch(Some(resumed.vm.version)).await.unwrap();
        let mut next = async || match soon(events.next()).await.unwrap().unwrap().event {
            VmEvent::Changed(vm) => vm,
            other => panic!("{other:?}"),
        };
        assert_eq!(next().await.state, VmState::Running);
        let paused = next().await;
        assert_eq!(
            (paused.state, paused.desired),
            (VmState::Paused, DesiredState::Paused)
        );
        let reason = paused.reason.unwrap();
        assert_eq!(reason.cause, Cause::Hypervisor);
        assert!(reason.message.contains("is full: make room"), "{reason:?}");
    }
    fs::remove_file(filler).unwrap();
    node.vms
        .resume("a".into(), Change::default())
        .await
        .unwrap();
    until(&node.vms, "a", VmState::Running).await;
    // An error that QEMU reports late is not the reason for this pause.
    until_written(&disk, 20).await;
    node.vms.pause("a".into(), Change::default()).await.unwrap();
    let paused = until(&node.vms, "a", VmState::Paused).await;
    assert_eq!(paused.reason.unwrap().cause, Cause::Requested);
}

/// A node that never answers.
struct Silent;

impl Dispatch for Silent {
    async fn dispatch(&self, _: Request) -> blixard_rpc::Result<Response> {
        std::future::pending().await
    }
}

/// Ends the daemon and all machines, runs a script that makes the host look rebooted, and starts a new daemon.
async fn after_power_failure(node: Node, reboot: &str, host: HostConfig) -> Node {
    node.host.close().await;
    node.folder.processes().into_iter().for_each(kill);
    shell(reboot);
    let config = node.folder.config();
    Node::hosted(node.folder, config, host).await
}

async fn until_restarted(node: &Node, old: &Vm) -> Vm {
    let pid = |vm: &Vm| vm.process.as_ref().map(|it| it.pid);
    let is_new = |vm: &Vm| vm.state == VmState::Running && pid(vm) != pid(old);
    let vm = until_vm(&node.vms, &old.name, is_new).await;
    assert_eq!(vm.recoveries, 0);
    node.ping(&vm.name).await;
    vm
}

/// Waits until a machine has a console, which it gets when it is adopted.
pub(crate) async fn until_adopted(node: &Node, name: &str) {
    soon(async {
        while node
            .vms
            .console(crate::vm::adopted::greeting(name))
            .await
            .is_err()
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
