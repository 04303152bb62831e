//! Copies the disks of a running guest for a backup. QEMU copies the content of a block before the guest overwrites it, so that all copies
//! show the disks at the instant at which the copies were started.
//!
//! QEMU fails a write of the guest if it cannot copy the old content before. A full disk below the backup would therefore damage the file
//! systems of the guest. To prevent that, the node `quorum` writes to the copy and to a device that discards everything, and one success is
//! enough. An error of the copy is then only reported as an event.

use std::path::Path;

use blixard_rpc::{Result, Status};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    super::{
        disk::{
            base::{make, not_made},
            node_name,
        },
        system::create_file,
    },
    connect::POLL,
    control::QemuGuest,
    copy_errors::CopyErrors,
    qmp::ANSWER_TIMEOUT,
};
use crate::{
    disk_space::not_written,
    vm::{
        api::{DiskFormat, VmSpec},
        backend::{OwnDisk, is_own_file},
    },
};

impl QemuGuest {
    /// Starts to copy all writable disks of the machine to `folder`.
    pub(crate) async fn begin_copies(&mut self, spec: &VmSpec, folder: &Path) -> Result<()> {
        // An earlier backup could not be ended while QEMU did not answer.
        let _ = self.remove_copies().await;
        *self.copy_errors() = CopyErrors::new();
        let devices = self
            .command_with("query-named-block-nodes", json!({ "flat": true }))
            .await?;
        let mut copies = Vec::new();
        for (index, disk) in spec.disks.iter().enumerate().filter(|it| !it.1.read_only) {
            // The process knows the size even if the file was deleted.
            let device = devices
                .as_array()
                .into_iter()
                .flatten()
                .find(|it| it["node-name"] == node_name(index));
            let size_bytes = device.and_then(|it| it["image"]["virtual-size"].as_u64());
            let size_bytes = size_bytes
                .ok_or_else(|| Status::unavailable(format!("QEMU does not report disk {index}")))?;
            let (copy, is_raw) = (
                folder.join(OwnDisk::copy_name(index, disk)),
                is_own_file(disk) && disk.format == DiskFormat::Raw,
            );
            match is_raw {
                true => create_file(&copy).and_then(|it| it.set_len(size_bytes)),
                false => make(&copy, size_bytes),
            }
            .map_err(not_made)?;
            let path = copy.to_str().ok_or_else(|| {
                Status::invalid_argument(format!(
                    "the path {} is not valid UTF-8: choose another folder",
                    copy.display()
                ))
            })?;
            let name = format!("{BACKUP}{index}");
            let mut copy = json!({
                "driver": if is_raw { "raw" } else { "qcow2" },
                "node-name": self.copy_errors().node_name(index),
                "discard": "unmap",
                "detect-zeroes": "unmap",
                "file": { "driver": "file", "filename": path },
            });
            if !is_raw {
                copy["backing"] = Value::Null;
            }
            let node = json!({
                "driver": "quorum",
                "node-name": name,
                "vote-threshold": 1,
                "children": [copy, { "driver": "null-co", "size": size_bytes }],
                // QEMU would stop the guest while it waits for the disk. The caller syncs the files instead.
                "cache": { "no-flush": true },
            });
            self.command_with("blockdev-add", node).await?;
            let data = json!({
                "job-id": name, "device": node_name(index), "target": name,
                // Only copy the overlay, without the content of its base image.
                "sync": "top",
                // The job remains until its result was read.
                "auto-dismiss": false,
            });
            copies.push(json!({ "type": "blockdev-backup", "data": data }));
        }
        if copies.is_empty() {
            return Ok(());
        }
        // If one copy fails, all others are cancelled.
        let grouped = json!({ "completion-mode": "grouped" });
        let all = json!({ "actions": copies, "properties": grouped });
        self.command_with("transaction", all).await.map(drop)
    }

    /// Returns whether all copies have ended, or one of them has failed.
    pub(crate) async fn are_copies_over(&mut self) -> Result<bool> {
        let jobs = self.backup_jobs().await?;
        Ok(self.copy_errors().first.is_some() || jobs.iter().all(is_over))
    }

    /// Ends all copies and removes them from the process. Fails if one of them was incomplete.
    pub(crate) async fn remove_copies(&mut self) -> Result<()> {
        let jobs = self.backup_jobs().await?;
        for job in jobs.iter().filter(|job| !is_over(job)) {
            let device = json!({ "device": job["id"], "force": true });
            // The job may have ended by itself.
            let _ = self.command_with("block-job-cancel", device).await;
        }
        let until = Instant::now() + ANSWER_TIMEOUT;
        let jobs = loop {
            let jobs = self.backup_jobs().await?;
            if jobs.iter().all(is_over) {
                break jobs;
            }
            if Instant::now() > until {
                return Err(Status::unavailable("QEMU does not end the copies of disks"));
            }
            sleep(POLL).await;
        };
        for job in &jobs {
            let id = json!({ "id": job["id"] });
            self.command_with("job-dismiss", id).await?;
        }
        let flat = json!({ "flat": true });
        let nodes = self.command_with("query-named-block-nodes", flat).await?;
        for node in named(&nodes, "node-name") {
            let node = json!({ "node-name": node["node-name"] });
            // QEMU writes the rest of the metadata, which can fail as well.
            self.command_with("blockdev-del", node).await?;
        }
        let mut errors = jobs.iter().filter_map(|job| job["error"].as_str());
        let error = self.copy_errors().first.take();
        let error = error.or_else(|| errors.next().map(str::to_owned));
        error.map_or(Ok(()), |error| {
            let (code, hint) = not_written(FULL.iter().any(|full| error.contains(full)));
            let message = format!("a disk cannot be copied: {error}{hint}");
            Err(Status::new(code, message))
        })
    }

    async fn backup_jobs(&mut self) -> Result<Vec<Value>> {
        let jobs = self.command("query-jobs").await?;
        Ok(named(&jobs, "id").cloned().collect())
    }
}

/// Returns the items of a list whose names belong to a backup.
fn named<'a>(all: &'a Value, key: &'a str) -> impl Iterator<Item = &'a Value> {
    let all = all.as_array().into_iter().flatten();
    all.filter(move |item| item[key].as_str().is_some_and(|it| it.starts_with(BACKUP)))
}

fn is_over(job: &Value) -> bool {
    job["status"] == "concluded"
}

/// Start of the names of jobs and nodes.
const BACKUP: &str = "backup";
/// Errors of a disk without enough space.
const FULL: [&str; 3] = ["No space left", "quota exceeded", "File too large"];
