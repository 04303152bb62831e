//! Calls that only read do not use up the node: their number is limited, and their work ends with them. Changes are completed.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    pin::Pin,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use blixard_harness::{net::soon, tools::installed};
use blixard_rpc::{
    Channel, Dispatch, Memory, Message as _, Result,
    call::{Amount, Body, BodyStream, Part, Request, Response},
};
use blixard_services::vm::{
    Change, Disk, DiskFormat, HostConfig, MigrationMode, Qemu, ReceiveResponse, TransferAnswer,
    VmSpec, Vms, VmsClient, backend::Hypervisor as _,
};
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;

use crate::vm::node::{Folder, Node, kill, nano, within_a_minute};

/// Maximum number of programs that read disks for callers at the same time.
const MAX_READS: usize = 4;
/// Maximum number of machines whose files are hashed at the same time.
const MAX_HASHES: usize = 2;
/// Maximum number of disks that are read at the same time to send them to other nodes.
const MAX_DISKS_SENT: usize = 4;

/// Creates a program in the folder. Its processes belong to the folder.
fn program(folder: &Folder, script: &str) -> PathBuf {
    let path = folder.0.join("program");
    let script = format!("#!/bin/sh\ncd '{}'\n{script}\n", folder.0.display());
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    path
}

/// Waits until the condition holds.
#[track_caller]
pub(super) fn until(holds: impl Fn() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let held = async {
            while !holds() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let held = within_a_minute(held).await;
        held.unwrap_or_else(|| panic!("the condition at {caller} does not hold"));
    }
}

/// Creates a machine with one disk of the same name.
async fn create(node: &Node, name: &str) {
    let path = node.folder.0.join("images").join(name);
    let mut img = Command::new("qemu-img");
    let made = img.args(["create", "-q", "-f", "qcow2"]);
    assert!(made.arg(path).arg("1M").status().unwrap().success());
    let disk = Disk {
        image: name.into(),
        format: DiskFormat::Qcow2,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    let created = node.vms.create(name.into(), spec, Change::default());
    soon(created).await.unwrap();
}

async fn snapshots(vms: &VmsClient, name: &str) -> Vec<String> {
    let listed = soon(vms.list_snapshots(name.into())).await.unwrap();
    let names = listed.snapshots.into_iter().map(|it| it.name);
    names.collect()
}

#[tokio::test]
async fn reads_are_limited_end_with_their_calls_and_do_not_delay_changes() {
    if !installed("qemu-img") {
        return;
    }
    let folder = Folder::new();
    let mut config = folder.config();
    // The inner process must end as well.
    let script = "case \"$*\" in info*slow*) sleep 600; exit;; esac\nexec qemu-img \"$@\"";
    config.image_tool = program(&folder, script);
    let node = Node::with(folder, config).await;
    create(&node, "slow").await;
    create(&node, "fast").await;
    let calls: Vec<_> = (0..3 * MAX_READS)
        .map(|_| {
            let vms = node.vms.clone();
            tokio::spawn(async move { vms.list_snapshots("slow".into()).await })
        })
        .collect();
    // Each program is a shell with an inner process.
    let running = || node.folder.processes().len();
    until(|| running() == 2 * MAX_READS).await;
    let change = Change::default();
    let created = node.vms.create_snapshot("fast".into(), "s".into(), change);
    assert!(soon(created).await.unwrap().changed);
    assert_eq!(running(), 2 * MAX_READS);

    for call in &calls {
        call.abort();
    }
    until(|| running() == 0).await;
    assert_eq!(snapshots(&node.vms, "fast").await, ["s"]);
}

#[tokio::test]
async fn a_change_is_completed_after_its_call_was_cancelled() {
    if !installed("qemu-img") {
        return;
    }
    let folder = Folder::new();
    let mut config = folder.config();
    let script = "case \"$*\" in \"snapshot -c\"*)\n\
         touch begun\nwhile [ ! -e goes-on ]; do sleep 0.01; done;;\n\
         esac\nexec qemu-img \"$@\"";
    config.image_tool = program(&folder, script);
    let node = Node::with(folder, config).await;
    create(&node, "a").await;
    let vms = node.vms.clone();
    let creating = tokio::spawn(async move {
        let created = vms.create_snapshot("a".into(), "s".into(), Change::default());
        created.await
    });
    until(|| node.folder.0.join("begun").exists()).await;
    creating.abort();
    assert!(creating.await.unwrap_err().is_cancelled());
    assert!(snapshots(&node.vms, "a").await.is_empty());
    File::create(node.folder.0.join("goes-on")).unwrap();
    until(|| node.folder.processes().is_empty()).await;
    assert_eq!(snapshots(&node.vms, "a").await, ["s"]);
}

/// Returns how often this process has opened a file.
fn opened(path: &Path) -> usize {
    let files = fs::read_dir("/proc/self/fd").unwrap();
    let files = files.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    files.filter(|file| file == path).count()
}

#[tokio::test]
async fn hashing_is_limited_and_ends_with_its_caller() {
    let folder = Folder::new();
    let qemu = Qemu::open(folder.config()).unwrap();
    let path = folder.0.join("images/large");
    // Reading so many zeros takes minutes.
    File::create(&path).unwrap().set_len(1 << 40).unwrap();
    let disk = Disk {
        image: "large".into(),
        format: DiskFormat::Raw,
        read_only: true,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    let hashes = join_all((0..3 * MAX_HASHES).map(|_| qemu.files(&spec)));
    let limited = async {
        until(|| opened(&path) >= MAX_HASHES).await;
        // Blocking tasks begin in the order in which they were spawned.
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        assert_eq!(opened(&path), MAX_HASHES);
    };
    tokio::select! {
        hashed = hashes => panic!("the file is too small: {hashed:?}"),
        () = limited => {}
    }
    until(|| opened(&path) == 0).await;
    assert_eq!(qemu.files(&nano()).await.unwrap().len(), 1);
}

/// A node that is ready to receive every machine, and never reads the data. It counts the machines.
struct Busy(Arc<AtomicUsize>);

impl Dispatch for Busy {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let answer = TransferAnswer::Ready;
        let mut ready = BytesMut::new();
        ReceiveResponse { answer }.encode(request.codec, &mut ready)?;
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(Body::stream(Unread {
            ready: Some(ready.freeze()),
            _request: request,
        })))
    }
}

struct Unread {
    ready: Option<Bytes>,
    _request: Request,
}

impl BodyStream for Unread {
    fn poll_part(self: Pin<&mut Self>, _: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        let ready = self.get_mut().ready.take();
        ready
            .map_or(Poll::Pending, |ready| Poll::Ready(Some(Ok(ready))))
            .map(Part::of)
    }
}

#[tokio::test]
async fn disks_are_sent_in_turn_and_reading_ends_with_the_migration() {
    let folder = Folder::new();
    let config = folder.config();
    let offered = Arc::new(AtomicUsize::new(0));
    let busy = Channel::new(Memory::new(Busy(Arc::clone(&offered))));
    let host = HostConfig::default().nodes(move |_| Ok(busy.clone()));
    let node = Node::hosted(folder, config, host).await;
    let names: Vec<String> = (0..2 * MAX_DISKS_SENT).map(|it| format!("m{it}")).collect();
    let path = |name| node.folder.0.join("images").join(name);
    let sent = || names.iter().map(|it| opened(&path(it))).sum::<usize>();
    for name in &names {
        // Much more than fits into the queues between the nodes.
        fs::write(path(name), vec![1; 16 << 20]).unwrap();
        let disks = vec![Disk {
            image: name.clone(),
            format: DiskFormat::Raw,
            ..Disk::default()
        }];
        let spec = VmSpec { disks, ..nano() };
        let created = node.vms.create(name.clone(), spec, Change::default());
        soon(created).await.unwrap();
        let (to, mode) = ("b".into(), MigrationMode::Cold);
        let migrated = node.vms.migrate(name.clone(), to, mode, Change::default());
        soon(migrated).await.unwrap();
    }
    until(|| offered.load(Ordering::Relaxed) == names.len()).await;
    // A cancelled migration makes room for the next one.
    for cancelled in 0..=names.len() {
        let expected = MAX_DISKS_SENT.min(names.len() - cancelled);
        until(|| sent() >= expected).await;
        // Blocking tasks begin in the order in which they were spawned.
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        until(|| sent() <= expected).await;
        let Some(name) = names.get(cancelled) else {
            break;
        };
        let cancelled = node
            .vms
            .cancel_migration(name.clone(), false, Change::default());
        soon(cancelled).await.unwrap();
    }
}

#[tokio::test]
async fn one_check_of_qemu_runs_at_a_time_and_ends_with_its_caller() {
    let folder = Folder::new();
    let mut config = folder.config();
    config.binary = program(&folder, "exec sleep 600");
    let qemu = Qemu::open(config).unwrap();
    let only = || match folder.processes()[..] {
        [pid] => Some(pid),
        _ => None,
    };
    let mut checks = Box::pin(join_all((0..3).map(|_| qemu.ready())));
    let mut last = None;
    for _ in 0..2 {
        tokio::select! {
            checked = &mut checks => panic!("{checked:?}"),
            () = until(|| only().is_some_and(|pid| last != Some(pid))) => {}
        }
        last = only();
        kill(last.unwrap());
    }
    drop(checks);
    until(|| folder.processes().is_empty()).await;
}
