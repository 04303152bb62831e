//! The records and disks of machines that earlier releases have stored.

use std::{fs, path::Path};

use blixard_harness::{
    net::soon,
    tools::{installed, root},
};
use blixard_rpc::Code;
use blixard_services::vm::{Change, DiskFormat, Qemu, VmHost, VmState, Vms};

use crate::vm::node::{Folder, Node, QEMU, until};

/// Returns a file that a node of commit `aaa05ce` has written.
fn stored(name: &str) -> Vec<u8> {
    let path = root().join(format!("tests/compat/stored/format-1/{name}.zst"));
    zstd::decode_all(&*fs::read(path).unwrap()).unwrap()
}

/// Returns a node with the stopped machine `machine-1` of commit `aaa05ce`. QEMU 7.2 has created its snapshot `before`.
pub(crate) async fn released_node(qemu: &Path) -> Node {
    let folder = Folder::new();
    let run = folder.0.join("run/fd7c96c7d5e143c9862ddf50a68b73cf");
    fs::create_dir_all(&run).unwrap();
    fs::write(run.join("disk0.qcow2"), stored("vm/disk0.qcow2")).unwrap();
    fs::write(folder.0.join("machines.redb"), stored("vm/machines.redb")).unwrap();
    let image = folder.0.join("image");
    fs::write(&image, stored("image/disk.raw")).unwrap();
    let find = move |_| std::future::ready(Ok(image.clone()));
    let mut config = folder.config().bases(find, |_| false);
    config.binary = qemu.into();
    Node::with(folder, config).await
}

#[tokio::test]
async fn machines_of_format_1_keep_their_state_disks_and_requests() {
    if ![QEMU, "qemu-img"].into_iter().all(installed) {
        return;
    }
    let node = released_node(QEMU.as_ref()).await;
    let vm = soon(node.vms.get("machine-1".into())).await.unwrap().vm;
    assert_eq!(vm.uuid, "fd7c96c7-d5e1-43c9-862d-df50a68b73cf");
    assert_eq!(vm.state, VmState::Stopped);
    assert_eq!((vm.spec.cpus, vm.spec.memory_bytes), (1, 32 << 20));
    assert_eq!(vm.spec.disks[0].format, DiskFormat::Raw);
    assert_eq!(vm.health_checks[0].check.name, "ready");
    assert!(vm.recovery.is_some());
    let listed = soon(node.vms.list_snapshots(vm.name.clone()))
        .await
        .unwrap();
    assert_eq!(listed.snapshots[0].name, "before");
    assert!(listed.snapshots[0].memory_bytes > 0);

    // The machine was created by a request with this id, which is not carried out again.
    let id = Change::id("5e9c4e1b-2a7f-4c0e-8f3b-6d0e0c1c9d11");
    let created = soon(node.vms.create(vm.name.clone(), vm.spec, id)).await;
    let created = created.unwrap();
    assert_eq!(
        (created.changed, created.vm.state),
        (true, VmState::Created)
    );

    soon(node.vms.start(vm.name.clone(), Change::default()))
        .await
        .unwrap();
    until(&node.vms, &vm.name, VmState::Running).await;
}

/// Without its records, a node would silently start without its machines.
#[tokio::test]
async fn machines_without_records_are_refused() {
    let folder = Folder::new();
    let machine = folder.0.join("run/fd7c96c7d5e143c9862ddf50a68b73cf");
    fs::create_dir_all(&machine).unwrap();
    fs::write(machine.join("disk0.qcow2"), stored("vm/disk0.qcow2")).unwrap();
    let open = async || {
        let qemu = Qemu::open(folder.config()).unwrap();
        VmHost::open(&folder.0, qemu).await
    };
    let lost = open().await.unwrap_err();
    assert_eq!(lost.code(), Code::DataLoss, "{lost}");
    let records = folder.0.join("machines.redb");
    assert!(lost.message().contains(records.to_str().unwrap()), "{lost}");
    assert!(lost.message().contains("from a backup"), "{lost}");
    assert!(!records.exists());
    // The empty folder of a deleted machine may be left over.
    fs::remove_file(machine.join("disk0.qcow2")).unwrap();
    open().await.unwrap().close().await;
}
