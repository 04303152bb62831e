//! [`Saved`]: a machine in a backup.

use std::{
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use blixard_rpc::Streaming;
use blixard_services::vm::Qemu;
use blixard_services::vm::{BackedUpVm, Cause, Reason};
use tokio::task::spawn_blocking;

use crate::{
    Failure,
    archive::{self, Omissions},
    control::{DiskPart, Placed},
};

#[derive(Clone)]
pub(super) struct Saved {
    archive: PathBuf,
    has_overlays: bool,
    /// Positions of the writable files that are sent with the overlays.
    pub(super) carried: Vec<u32>,
    pub(super) node: u64,
    pub(super) created: String,
    pub(super) machine: BackedUpVm,
}

impl Saved {
    /// Checks an archive, and returns its machines.
    pub(super) async fn read_all(archive: &Path) -> Result<Vec<Self>, Failure> {
        let archive = archive.to_owned();
        spawn_blocking(move || {
            let (mut files, mut all) = (Omissions::default(), Vec::new());
            let created = archive::read(&archive, |file, _, data| files.note(file, data))?.created;
            for (node, machines) in files.machines()? {
                all.extend(machines.into_iter().map(|machine| Self {
                    archive: archive.clone(),
                    has_overlays: files.has_overlays(node, &machine),
                    carried: files.carried(node, &machine),
                    node,
                    created: created.to_string(),
                    machine,
                }));
            }
            Ok(all)
        })
        .await?
    }

    /// Returns the reason that a machine from this backup has until its first start.
    pub(super) fn reason(&self) -> Reason {
        Reason {
            cause: Cause::Requested,
            message: format!(
                "it is {} of node {} from the backup of {}",
                self.machine.vm.name, self.node, self.created
            ),
        }
    }

    /// Refuses a machine that would get an empty disk in place of a lost one.
    pub(super) fn complete(self) -> Result<Self, Failure> {
        if self.has_overlays {
            return Ok(self);
        }
        Err(format!(
            "{} lacks a disk of {}: use an earlier backup; nothing was changed",
            self.archive.display(),
            self.machine.vm.name
        )
        .into())
    }

    /// Returns the parts of the disks, after one with the description `first`.
    pub(super) fn disks(self, first: Option<Placed>) -> Streaming<DiskPart> {
        let (parts, stream) = Streaming::strict_channel(4);
        let folder = Path::new(&format!("nodes/{}", self.node)).join(&self.machine.folder);
        // Without `finish`, the stream ends with an error.
        spawn_blocking(move || {
            let send = |part| parts.blocking_send(part).map_err(io::Error::other);
            if first.is_some() {
                send(DiskPart {
                    saved: first,
                    carried: self.carried.clone(),
                    ..DiskPart::default()
                })?;
            }
            archive::read(&self.archive, |path, _, content| {
                let file = path.strip_prefix(&folder).ok().and_then(Path::to_str);
                let Some(file) = file.filter(|it| {
                    it.ends_with(".qcow2")
                        || Qemu::DISK_MARKS.contains(it)
                        || self
                            .carried
                            .iter()
                            .any(|index| *it == format!("file{index}"))
                }) else {
                    return Ok(());
                };
                loop {
                    let mut data = Vec::with_capacity(PART_BYTES);
                    // The last part may be empty, so that an empty file arrives too.
                    let is_last =
                        content.take(PART_BYTES as u64).read_to_end(&mut data)? < PART_BYTES;
                    send(DiskPart {
                        machine: self.machine.vm.name.clone(),
                        file: file.to_owned(),
                        data: data.into(),
                        ..DiskPart::default()
                    })?;
                    if is_last {
                        return Ok(());
                    }
                }
            })?;
            parts.finish();
            io::Result::Ok(())
        });
        stream
    }
}

const PART_BYTES: usize = 1 << 20;
