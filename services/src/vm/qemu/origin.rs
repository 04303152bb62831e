//! [`Origin`]: a note of the process and the hardware in which the memory of a snapshot was saved.
//!
//! QEMU reverts the disks before it finds out whether it can load the memory. The note tells beforehand that loading must fail, or that it
//! will succeed. It is only a shortcut: snapshots of commit `aaa05ce` and of other nodes have no note, and are restored with a way back.

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status};

use super::{
    guest::QemuGuest,
    system::{remove_file, write_file},
};
use crate::vm::{
    api::{Network, Snapshot, VmSpec},
    backend::Guest as _,
};

/// Process and hardware of a guest.
pub(crate) struct Origin {
    process: String,
    /// Properties that must be equal when the memory is loaded, in the words of an error message.
    hardware: Vec<String>,
}

impl Origin {
    pub(crate) async fn of(guest: &mut QemuGuest, spec: &VmSpec) -> Result<Self> {
        let form = guest.read_form().await?;
        let card = match form.hardware.network {
            Network::Bridge => "a bridged",
            Network::Isolated if spec.ports.is_empty() => "no",
            _ => "a",
        };
        let hardware = vec![
            format!("the machine type {}", form.hardware.machine_type),
            match form.kvm {
                true => "KVM".to_owned(),
                false => format!("the emulated processor {}", form.hardware.cpu_model),
            },
            format!("{} processor(s)", spec.cpus),
            format!("{} MiB of memory", spec.memory_bytes >> 20),
            format!("{} disk(s)", spec.disks.len()),
            format!("{card} network card"),
        ];
        let it = guest.process();
        let process = format!("{} {} {}", it.pid, it.start_ticks, it.boot_id);
        Ok(Self { process, hardware })
    }

    /// Notes that a snapshot was created in this process.
    pub(crate) fn note(&self, folder: &Path, snapshot: &Snapshot) {
        let hardware = self.hardware.join("\n");
        let text = format!(
            "{FORMAT}\n{}\n{}\n{hardware}\n",
            stamp(snapshot),
            self.process
        );
        // A snapshot can be restored without its note.
        let _ = write_file(&path(folder, &snapshot.name), text.as_bytes());
    }

    /// Returns whether a file is such a note. An operator may give a copy of a disk a similar name.
    pub(crate) fn is_note(file: &Path) -> bool {
        let has_name = file
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()));
        let mut start = [0; FORMAT.len()];
        has_name
            && fs::File::open(file)
                .and_then(|mut file| file.read_exact(&mut start))
                .is_ok()
            && start == FORMAT.as_bytes()
    }

    /// Removes the note of a snapshot.
    pub(crate) fn forget(folder: &Path, name: &str) {
        // A note that remains matches no other snapshot.
        let _ = remove_file(&path(folder, name));
    }

    /// Checks that a snapshot was not created with other hardware. Returns whether it was created in this process, which can certainly
    /// load it.
    pub(crate) fn check(&self, folder: &Path, snapshot: &Snapshot) -> Result<bool> {
        let text = fs::read_to_string(path(folder, &snapshot.name)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let [FORMAT, noted, process, hardware @ ..] = &lines[..] else {
            return Ok(false);
        };
        if *noted != stamp(snapshot) || !text.ends_with('\n') {
            return Ok(false);
        }
        let mut pairs = hardware.iter().zip(&self.hardware);
        match pairs.find(|(then, now)| **then != now.as_str()) {
            Some((then, now)) => Err(Status::failed_precondition(format!(
                "the snapshot {} was created with {then}, but the machine runs with {now}: change that back, or stop the machine to restore only its disks",
                snapshot.name
            ))),
            None => Ok(*process == self.process),
        }
    }
}

/// Distinguishes a snapshot from earlier snapshots with the same name.
fn stamp(snapshot: &Snapshot) -> String {
    let since = snapshot
        .created_at
        .and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    format!(
        "{} {}",
        since.unwrap_or_default().as_secs(),
        snapshot.memory_bytes
    )
}

fn path(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{PREFIX}{name}"))
}

const PREFIX: &str = "snapshot-";

/// First line of a note. Notes in another format are ignored.
const FORMAT: &str = "blixard snapshot note, format 1";
