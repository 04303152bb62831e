//! Race conditions, most of them tested with a hypervisor that blocks at the critical point. That hypervisor also shows that
//! implementations other than QEMU are possible.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::{Channel, Code, Memory, Router, Status};
use blixard_services::vm::{
    Cause, Change, DesiredState, Disk, DiskFormat, HealthCheck, HostConfig, MigrationMode, Probe,
    Reason, RecoveryPolicy, VmEvent, VmHealth, VmSpec, VmState, Vms, VmsClient,
    backend::GuestState,
};

use crate::vm::{
    fake::Fake,
    node::{Folder, Node, nano, until, until_gone, until_vm, within_a_minute},
};

const ZERO: Option<Duration> = Some(Duration::ZERO);

fn change() -> Change {
    Change::default()
}

fn a() -> String {
    "a".to_owned()
}

async fn start(vms: &VmsClient) {
    soon(vms.create(a(), nano(), change())).await.unwrap();
    soon(vms.start(a(), change())).await.unwrap();
}

#[tokio::test]
async fn another_hypervisor_works() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (host, vms) = fake.host(&folder).await;
    start(&vms).await;
    let before = until(&vms, "a", VmState::Running).await;
    soon(vms.pause(a(), change())).await.unwrap();
    until(&vms, "a", VmState::Paused).await;
    host.close().await;
    let (_host, vms) = fake.host(&folder).await;
    soon(vms.resume(a(), change())).await.unwrap();
    let after = until(&vms, "a", VmState::Running).await;
    assert_eq!(after.process, before.process);
    soon(vms.restart(a(), ZERO, change())).await.unwrap();
    let process = before.process;
    until_vm(&vms, "a", move |vm| {
        vm.state == VmState::Running && vm.process != process
    })
    .await;
    soon(vms.delete(a(), true, change())).await.unwrap();
    until_gone(&vms, "a").await;
}

/// The receiving node compares files by reading them completely, and the sending node waits for that.
#[tokio::test(start_paused = true)]
async fn a_machine_of_large_files_moves() {
    let (from, to) = (Folder::new(), Folder::new());
    let (host, there) = Fake::default().host(&to).await;
    let channel = Channel::new(Memory::new(Router::new().add(host.server())));
    let config = HostConfig::default().nodes(move |_| Ok(channel.clone()));
    let (_host, vms) = Fake::default().host_with(&from, config).await;
    vms.create(a(), nano(), change()).await.unwrap();
    let mut events = vms.watch(None).await.unwrap();
    let moves = vms.migrate(a(), "there".into(), MigrationMode::Cold, change());
    moves.await.unwrap();
    loop {
        match events.next().await.unwrap().unwrap().event {
            VmEvent::Moved(_) => break,
            VmEvent::Changed(vm) => {
                let cause = vm.reason.as_ref().map(|reason| reason.cause);
                assert_ne!(cause, Some(Cause::NotMoved), "{:?}", vm.reason);
            }
            _ => {}
        }
    }
    there.get(a()).await.unwrap();
}

/// The process still exists. A machine that was acknowledged now would be deleted with it.
#[tokio::test]
async fn a_machine_cannot_be_created_while_it_is_deleted() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    until(&vms, "a", VmState::Running).await;
    fake.quitting().close();
    soon(vms.delete(a(), true, change())).await.unwrap();
    let early = soon(vms.create(a(), nano(), change())).await.unwrap_err();
    assert_eq!(early.code(), Code::FailedPrecondition, "{early}");
    assert!(early.message().contains("when it is gone"), "{early}");
    fake.quitting().open();
    until_gone(&vms, "a").await;
    assert!(
        soon(vms.create(a(), nano(), change()))
            .await
            .unwrap()
            .changed
    );
}

/// The daemon stops after it has resumed the guest, and before it has recorded that. Then the guest pauses because a
/// disk is full.
#[tokio::test]
async fn a_guest_that_paused_before_it_was_seen_running_can_be_stopped() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (host, vms) = fake.host(&folder).await;
    fake.resuming().close();
    start(&vms).await;
    until_vm(&vms, "a", |vm| vm.process.is_some()).await;
    host.close().await;
    fake.resuming().open();
    fake.set_state(GuestState::Paused(Some("a disk is full".into())));
    let (_host, vms) = fake.host(&folder).await;
    let held = until(&vms, "a", VmState::Paused).await;
    assert_eq!(held.reason.unwrap().message, "a disk is full");
    soon(vms.stop(a(), ZERO, change())).await.unwrap();
    until(&vms, "a", VmState::Stopped).await;
}

/// A new policy also applies to a machine that is already unhealthy. When its attempts are used up, the machine keeps
/// its state.
#[tokio::test]
async fn an_unhealthy_machine_is_restarted_as_its_policy_allows() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    let first = until(&vms, "a", VmState::Running).await;
    // One check has no result yet, and the other fails.
    let asks = |name: &str, failures| HealthCheck {
        name: name.into(),
        probe: Probe::Process,
        interval: Duration::from_millis(10),
        timeout: Duration::from_secs(1),
        failures,
        successes: u32::MAX,
        disabled: false,
    };
    for check in [asks("slow", u32::MAX), asks("process", 1)] {
        let added = vms.add_health_check(a(), check, change());
        soon(added).await.unwrap();
    }
    fake.set_state(GuestState::Paused(None));
    let unwell = |vm: &blixard_services::vm::Vm| vm.health == VmHealth::Unhealthy;
    let vm = until_vm(&vms, "a", unwell).await;
    assert_eq!(
        vm.process, first.process,
        "without a policy the machine is not restarted"
    );
    let policy = RecoveryPolicy {
        attempts: 1,
        delay: Duration::from_millis(1),
        ..RecoveryPolicy::default()
    };
    let set = vms.set_recovery(a(), Some(policy), change());
    soon(set).await.unwrap();
    let second = until_vm(&vms, "a", |vm| {
        vm.state == VmState::Running && vm.recoveries == 1
    });
    let second = second.await;
    assert_ne!(second.process, first.process);
    fake.set_state(GuestState::Paused(None));
    let vm = until_vm(&vms, "a", unwell).await;
    // The host finishes the pending recovery work before it handles the next change.
    let removed = vms.remove_health_check(a(), "slow".into(), change());
    soon(removed).await.unwrap();
    soon(vms.pause(a(), change())).await.unwrap();
    let held = until(&vms, "a", VmState::Paused).await;
    assert_eq!(held.process, vm.process, "no attempts are left");
}

/// A client that repeats a request without an answer gets the one answer, also while the work is in progress.
#[tokio::test]
async fn a_snapshot_is_restored_once_for_each_request_id() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (host, vms) = fake.host(&folder).await;
    start(&vms).await;
    let before = until(&vms, "a", VmState::Running).await;
    let restore = |vms: &VmsClient, id: &str, version| {
        let vms = vms.clone();
        let mut change = Change::id(id);
        change.if_version = version;
        async move {
            let restored = vms.restore_snapshot(a(), "s".into(), change);
            soon(restored).await.map(|restored| restored.changed)
        }
    };
    fake.working().close();
    let first = tokio::spawn(restore(&vms, "1", Some(before.version)));
    let begun = async {
        while fake.worked() == 0 {
            tokio::task::yield_now().await;
        }
    };
    within_a_minute(begun).await.unwrap();
    let second = tokio::spawn(restore(&vms, "1", Some(before.version)));
    fake.working().open();
    assert!(first.await.unwrap().unwrap() && second.await.unwrap().unwrap());
    assert_eq!(fake.worked(), 1);

    let after = soon(vms.get(a())).await.unwrap().vm;
    assert!(after.version > before.version);
    let late = restore(&vms, "2", Some(before.version)).await.unwrap_err();
    assert_eq!(late.code(), Code::Aborted, "{late}");
    let created = vms.create_snapshot(a(), "s".into(), Change::id("1"));
    let another = soon(created).await.unwrap_err();
    assert_eq!(another.code(), Code::InvalidArgument, "{another}");

    // The next daemon knows the request id too, and so does a stopped machine.
    host.close().await;
    let (_host, vms) = fake.host(&folder).await;
    assert!(restore(&vms, "1", None).await.unwrap());
    soon(vms.stop(a(), ZERO, change())).await.unwrap();
    until(&vms, "a", VmState::Stopped).await;
    assert!(restore(&vms, "1", None).await.unwrap());
    assert_eq!(fake.worked(), 1);
    for _ in 0..2 {
        let deleted = vms.delete_snapshot(a(), "s".into(), Change::id("3"));
        assert!(soon(deleted).await.unwrap().changed);
    }
    assert_eq!(fake.worked(), 2);
}

/// No task receives the events of the guest while a snapshot is made.
#[tokio::test]
async fn a_guest_that_pauses_during_a_snapshot_is_reported() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    until(&vms, "a", VmState::Running).await;
    fake.set_state(GuestState::Paused(Some("a disk is full".into())));
    let created = vms.create_snapshot(a(), "s".into(), change());
    assert!(soon(created).await.unwrap().changed);
    let held = until(&vms, "a", VmState::Paused).await;
    assert_eq!(held.desired, DesiredState::Paused);
    assert_eq!(held.reason.unwrap().message, "a disk is full");
}

#[tokio::test]
async fn a_restart_does_not_wait_for_a_snapshot_that_hangs() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    let before = until(&vms, "a", VmState::Running).await;
    fake.working().close();
    let created = {
        let vms = vms.clone();
        tokio::spawn(async move { vms.create_snapshot(a(), "s".into(), change()).await })
    };
    let begun = async {
        while fake.worked() == 0 {
            tokio::task::yield_now().await;
        }
    };
    within_a_minute(begun).await.unwrap();
    soon(vms.restart(a(), ZERO, change())).await.unwrap();
    let given_up = created.await.unwrap().unwrap_err();
    assert_eq!(given_up.code(), Code::Aborted, "{given_up}");
    until_vm(&vms, "a", move |vm| {
        vm.state == VmState::Running && vm.process != before.process
    })
    .await;
}

/// Otherwise a guest that could have powered itself off is killed at the end of its grace period.
#[tokio::test(start_paused = true)]
async fn a_failed_press_of_the_power_button_is_repeated() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    until(&vms, "a", VmState::Running).await;
    fake.fail_next_power_button();
    let hour = Some(Duration::from_secs(3600));
    soon(vms.stop(a(), hour, change())).await.unwrap();
    until(&vms, "a", VmState::Stopped).await;
}

/// After a KVM error, QEMU reports the guest as paused and refuses to resume it.
#[tokio::test(start_paused = true)]
async fn a_guest_that_cannot_resume_has_failed() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    start(&vms).await;
    until(&vms, "a", VmState::Running).await;
    soon(vms.pause(a(), change())).await.unwrap();
    until(&vms, "a", VmState::Paused).await;
    let reason = Reason {
        cause: Cause::Killed,
        message: "internal-error".into(),
    };
    fake.set_state(GuestState::Ended(reason.clone()));
    soon(vms.resume(a(), change())).await.unwrap();
    let failed = until(&vms, "a", VmState::Failed).await;
    assert_eq!(failed.reason, Some(reason));
}

/// The migration is recorded before the host has noticed that the guest has ended.
#[tokio::test]
async fn a_guest_that_powers_off_before_its_migration_has_stopped() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let guest = fake.clone();
    // The host looks the node up just before it records the migration, and again to send the machine.
    let config = HostConfig::default().nodes(move |_| match guest.power_off() {
        true => Ok(Channel::new(Memory::new(Router::new()))),
        false => Err(Status::unavailable("the node is unreachable")),
    });
    let (_host, vms) = fake.host_with(&folder, config).await;
    start(&vms).await;
    until(&vms, "a", VmState::Running).await;
    let moves = vms.migrate(a(), "there".into(), MigrationMode::Live, change());
    assert_eq!(soon(moves).await.unwrap().vm.state, VmState::Migrating);
    let ended = until_vm(&vms, "a", |vm| {
        [VmState::Stopped, VmState::Failed].contains(&vm.state)
    });
    let ended = ended.await;
    assert_eq!(ended.state, VmState::Stopped);
    assert_eq!(ended.reason.unwrap().cause, Cause::GuestShutdown);
}

#[tokio::test]
async fn a_guest_changes_to_a_copy_that_is_completed_during_the_lookup_of_its_base() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let folder = Folder::new();
    let [source, copy] = ["source", "copy"].map(|name| folder.0.join(name));
    for file in [&source, &copy] {
        fs::write(file, vec![7; 1 << 20]).unwrap();
    }
    let [is_due, is_copied] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let find = {
        let (is_due, is_copied, source) = (is_due.clone(), is_copied.clone(), source.clone());
        move |_| {
            let was_copied = is_copied.fetch_or(is_due.load(SeqCst), SeqCst);
            std::future::ready(Ok(if was_copied { &copy } else { &source }.clone()))
        }
    };
    let is_image = move |file: &Path| file.ends_with("source") && !is_copied.load(SeqCst);
    let config = folder.config().bases(find, is_image);
    let node = Node::with(folder, config).await;
    let disks = vec![Disk {
        base: "07".repeat(32),
        format: DiskFormat::Raw,
        ..Disk::default()
    }];
    node.create("a", VmSpec { disks, ..nano() }).await;
    let pid = node.start("a").await.process.unwrap().pid;
    let reads = |name: &str| {
        let mut open = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        open.any(|entry| fs::read_link(entry.path()).is_ok_and(|file| file.ends_with(name)))
    };
    assert!(reads("source"));

    is_due.store(true, SeqCst);
    let changed = within_a_minute(async {
        while reads("source") {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    assert!(changed.await.is_some() && reads("copy"));
}
