//! The processors, memory, disks and ports of a stopped machine can be changed.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    time::Duration,
};

use blixard_harness::tools::installed;
use blixard_rpc::Code;
use blixard_services::vm::{
    Change, Hardware, HealthCheck, Network, PortForward, Probe, RecoveryPolicy, VmSpec, VmState,
    Vms,
};

use crate::vm::{
    node::{Folder, Node, QEMU, argument, check_refused, kill, nano, until},
    writer::{overlays, with_image, writer},
};

fn same() -> Hardware {
    Hardware::default()
}

fn free_port() -> PortForward {
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    PortForward {
        node_port: free.local_addr().unwrap().port(),
        guest_port: 80,
    }
}

#[tokio::test]
async fn an_edited_machine_starts_with_its_new_hardware() {
    if ![QEMU, "qemu-img"].into_iter().all(installed) {
        return;
    }
    let node = Node::of(Folder::new()).await;
    let disks = vec![node.qcow2("one"), node.qcow2("two")];
    node.create("a", VmSpec { disks, ..nano() }).await;
    node.start("a").await;
    let old = node.stop("a").await;
    let hardware = node.hardware("a").await;
    let port = free_port();
    let spec = VmSpec {
        cpus: node.vms.resources().await.unwrap().cpus.min(2),
        memory_bytes: 48 << 20,
        disks: vec![node.qcow2("three")],
        ports: vec![port],
        ..nano()
    };
    let edit = |change| node.vms.edit("a".into(), spec.clone(), same(), change);
    let stale = Change::default().if_version(old.version - 1);
    check_refused(edit(stale).await, Code::Aborted, "read it again");
    let change = || Change::id("1").if_version(old.version);
    let edited = edit(change()).await.unwrap();
    assert!(edited.changed);
    assert_eq!((&edited.vm.uuid, &edited.vm.spec), (&old.uuid, &spec));
    assert_eq!(edit(change()).await.unwrap(), edited);
    assert!(!edit(Change::default()).await.unwrap().changed);

    let node = node.reopened().await;
    let vm = node.start("a").await;
    node.ping("a").await;
    assert_eq!(argument(&vm, "-m"), "48M");
    assert_eq!(argument(&vm, "-smp"), spec.cpus.to_string());
    assert!(argument(&vm, "-blockdev").contains("images/three"));
    TcpStream::connect(("127.0.0.1", port.node_port)).unwrap();
    assert_eq!(node.hardware("a").await, hardware);
    assert!(node.folder.0.join("images/one").exists());
}

#[tokio::test]
async fn edits_do_not_lose_data() {
    if ![QEMU, "qemu-img"].into_iter().all(installed) {
        return;
    }
    let folder = Folder::new();
    let config = with_image(&folder);
    let node = Node::with(folder, config).await;
    let (vms, file) = (&node.vms, node.qcow2("file"));
    let vm = node.create("a", writer()).await;
    // Before the first start, the machine has no overlays.
    node.edit("a", same(), |it| it.disks.truncate(1))
        .await
        .unwrap();
    node.start("a").await;
    node.stop("a").await;
    let moved = node.edit("a", same(), |it| it.disks.insert(0, file.clone()));
    check_refused(
        moved.await,
        Code::FailedPrecondition,
        "keep this disk at its position",
    );

    vms.create_snapshot("a".into(), "s".into(), Change::default())
        .await
        .unwrap();
    let add = || node.edit("a", same(), |it| it.disks.push(file.clone()));
    check_refused(
        add().await,
        Code::FailedPrecondition,
        "has snapshots such as s",
    );
    vms.delete_snapshot("a".into(), "s".into(), Change::default())
        .await
        .unwrap();
    add().await.unwrap();

    // The new file does not hide that the overlay was lost.
    let [overlay, _] = overlays(&node.folder.0, &vm);
    fs::remove_file(overlay).unwrap();
    vms.start("a".into(), Change::default()).await.unwrap();
    let reason = until(vms, "a", VmState::Failed).await.reason.unwrap();
    assert!(reason.message.contains("is missing"), "{reason:?}");
}

#[tokio::test]
async fn impossible_edits_are_refused() {
    let Some(node) = Node::new().await else {
        return;
    };
    let (vms, port) = (&node.vms, free_port());
    let unknown = vms.edit("a".into(), nano(), same(), Change::default());
    check_refused(unknown.await, Code::NotFound, "has no machine a");
    let ports = vec![port];
    node.create("a", VmSpec { ports, ..nano() }).await;
    let check = HealthCheck {
        name: "web".into(),
        probe: Probe::Tcp {
            address: format!("127.0.0.1:{}", port.node_port),
        },
        interval: Duration::ZERO,
        timeout: Duration::ZERO,
        failures: 0,
        successes: 0,
        disabled: false,
    };
    let before = vms.add_health_check("a".into(), check, Change::default());
    let before = before.await.unwrap().vm;
    for (hardware, says) in [
        (
            same().with_machine_type("q35"),
            "use a versioned type such as \"pc-q35-",
        ),
        (
            same().with_machine_type("pc-q35-99.0"),
            "does not support the machine type",
        ),
        (
            same().with_machine_type("pc-q35-7.2,usb=on"),
            "letters, digits",
        ),
        (same().with_machine_type("x".repeat(100_000)), "at most 64"),
        (
            same().with_cpu_model("max"),
            "use a model such as \"x86-64-v3\"",
        ),
        (
            same().with_network(Network::Other(9)),
            "does not know the network 9",
        ),
    ] {
        check_refused(
            node.edit("a", hardware, |_| {}).await,
            Code::InvalidArgument,
            says,
        );
    }
    let closed = node.edit("a", same(), |it| it.ports.clear()).await;
    check_refused(
        closed,
        Code::FailedPrecondition,
        "remove the health check first",
    );
    assert_eq!(vms.get("a".into()).await.unwrap().vm, before);

    // The memory of a machine that is about to be restarted is reserved.
    let policy = RecoveryPolicy {
        attempts: 1,
        delay: Duration::from_secs(200),
        ..RecoveryPolicy::default()
    };
    vms.set_recovery("a".into(), Some(policy), Change::default())
        .await
        .unwrap();
    kill(node.start("a").await.process.unwrap().pid as i32);
    until(vms, "a", VmState::Failed).await;
    let grow = || node.edit("a", same(), |it| it.memory_bytes *= 2);
    check_refused(grow().await, Code::FailedPrecondition, "stop it first");
    vms.stop("a".into(), None, Change::default()).await.unwrap();
    assert!(grow().await.unwrap().changed);
}
