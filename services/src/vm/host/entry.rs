//! [`Entry`]: the checks that a machine passes before a host records it or its new disks.

use std::{
    fmt,
    os::unix::fs::MetadataExt as _,
    path::{Component, Path},
};

use blixard_rpc::{BoxFuture, Result, Status};
use tokio::sync::{Mutex, MutexGuard};

use crate::vm::{
    api::{Disk, Vm, VmSpec, VmState},
    backend::Hypervisor,
    keeper::HostState,
    records::Record,
};

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) before_create: Check,
    pub(super) before_receive: Check,

    /// Held from the check of a file until its machine is recorded.
    turn: Mutex<()>,
}

impl Entry {
    /// Checks that the machine `name` may use the files that `spec` adds to it. The caller holds the
    /// result until the machine is recorded.
    pub(super) async fn reserve_files<H: Hypervisor>(
        &self,
        shared: &HostState<H>,
        name: &str,
        spec: &VmSpec,
    ) -> Result<Option<MutexGuard<'_, ()>>> {
        if files(spec).next().is_none() {
            return Ok(None);
        }
        let turn = self.turn.lock().await;
        let (own, others): (Vec<_>, Vec<_>) = shared
            .records
            .all()
            .into_iter()
            .filter(|it| it.life.state != VmState::Deleting)
            .partition(|it| it.name == name);
        for disk in files(spec).filter(|disk| own.iter().all(|it| !it.spec.disks.contains(disk))) {
            let conflicts = |other: &Disk| {
                !(disk.read_only && other.read_only)
                    && is_same_file(&*shared.hypervisor, disk, other)
            };
            if let Some(user) = others.iter().find(|it| files(&it.spec).any(conflicts)) {
                return Err(Status::failed_precondition(format!(
                    "the file {:?} is a disk of the machine {}: use a copy, or share it as a base image",
                    disk.image, user.name
                )));
            }
        }
        Ok(Some(turn))
    }
}

/// A function of the application that may refuse a machine.
#[derive(Default)]
pub(super) struct Check(Option<Box<Checking>>);

type Checking = dyn Fn(Vm) -> BoxFuture<'static, Result<()>> + Send + Sync;

impl Check {
    pub(super) fn new<F>(check: impl Fn(Vm) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        Self(Some(Box::new(move |vm| Box::pin(check(vm)))))
    }

    pub(super) async fn run(&self, record: &Record) -> Result<()> {
        match &self.0 {
            Some(check) => check(record.view()).await,
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Check").field(&self.0.is_some()).finish()
    }
}

fn files(spec: &VmSpec) -> impl Iterator<Item = &Disk> {
    spec.disks.iter().filter(|it| it.base.is_empty())
}

/// Compares the names, because a file may be missing, and the inodes, because of links.
fn is_same_file(hypervisor: &impl Hypervisor, one: &Disk, other: &Disk) -> bool {
    let [(name, inode), (other_name, other_inode)] = [one, other].map(|disk| {
        let alone = VmSpec {
            disks: vec![disk.clone()],
            ..VmSpec::default()
        };
        let found = hypervisor
            .named(&alone)
            .pop()
            .and_then(|it| it.metadata().ok());
        let name = Path::new(&disk.image)
            .components()
            .filter(|it| *it != Component::CurDir);
        (name, found.map(|it| (it.dev(), it.ino())))
    });
    name.eq(other_name) || inode.is_some() && inode == other_inode
}
