//! [`Omissions`]: finds the data that a backup lacks, for `backup`, `verify` and `restore`.
//!
//! A backup is complete only if its machines need nothing outside of the archive. Their needs
//! follow from their records, so that they are also known for archives of earlier releases.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
};

use blixard_rpc::status::OneLine;
use blixard_services::vm::BackedUpVm;

use super::format::{OMITTED, RECORDS};

/// Paths of the files in an archive, with the content of the files that describe its omissions.
#[derive(Default)]
pub(crate) struct Omissions {
    files: BTreeMap<PathBuf, Vec<u8>>,
    kept_bytes: usize,
}

impl Omissions {
    /// Notes a file of the archive, or the next part of the file. Disks are not read.
    pub(crate) fn note(&mut self, path: &Path, data: impl Read) -> io::Result<()> {
        let content = self.files.entry(path.to_owned()).or_default();
        if path.ends_with(RECORDS) || path == Path::new(OMITTED) {
            let room_bytes = MAX_KEPT_BYTES.saturating_sub(self.kept_bytes);
            self.kept_bytes += data.take(room_bytes as u64 + 1).read_to_end(content)?;
        }
        if self.kept_bytes > MAX_KEPT_BYTES {
            return Err(io::Error::other(format!(
                "the records of the machines exceed {} MiB: back up fewer nodes with `--nodes`",
                MAX_KEPT_BYTES >> 20
            )));
        }
        Ok(())
    }

    /// Notes an omission that the records of the machines do not show.
    pub(crate) fn add(&mut self, node: u64, text: &str) -> io::Result<()> {
        let line = format!("node {node}: {}\n", OneLine(text));
        self.note(Path::new(OMITTED), line.as_bytes())
    }

    /// Returns the content of the file [`OMITTED`] for a new archive.
    pub(crate) fn added(&mut self) -> Vec<u8> {
        self.files.entry(OMITTED.into()).or_default().clone()
    }

    /// Returns the machines in the archive, by the ids of the nodes that run machines.
    pub(crate) fn machines(&self) -> io::Result<BTreeMap<u64, Vec<BackedUpVm>>> {
        let nodes = self.files.iter().filter_map(|(path, content)| {
            let (node, name) = path.to_str()?.strip_prefix("nodes/")?.split_once('/')?;
            let node = node.parse().ok().filter(|_| name == RECORDS)?;
            let damaged = |status| io::Error::other(format!("node {node}: {status}"));
            Some(
                BackedUpVm::read_all(content)
                    .map(|it| (node, it))
                    .map_err(damaged),
            )
        });
        nodes.collect()
    }

    /// Describes the omissions and their remedy. Returns `None` if the backup is complete.
    pub(crate) fn report(&self) -> io::Result<Option<String>> {
        let mut lines = Vec::new();
        for (node, machines) in self.machines()? {
            for machine in machines {
                let name = &machine.vm.name;
                let needs = self.needs(node, &machine).into_iter();
                lines.extend(needs.map(|it| format!("node {node}: {it} of the machine {name}")));
            }
        }
        let remedy = if lines.is_empty() { "" } else { REMEDY };
        let added = self.files.get(Path::new(OMITTED));
        let added = added.map_or_else(|| UNKNOWN.into(), |it| String::from_utf8_lossy(it));
        lines.extend(added.lines().map(str::to_owned));
        let lines: String = lines
            .iter()
            .map(|it| format!("\n  {}", OneLine(it)))
            .collect();
        Ok((!lines.is_empty()).then(|| format!("Missing in the backup:{lines}{remedy}")))
    }

    pub(crate) fn has_overlays(&self, node: u64, machine: &BackedUpVm) -> bool {
        let folder = Path::new(&format!("nodes/{node}")).join(&machine.folder);
        let files = self.files.keys().filter(|it| it.starts_with(&folder));
        let overlays = files.filter(|it| it.extension().is_some_and(|it| it == "qcow2"));
        overlays.count() >= machine.overlays
    }

    /// Names the files that a machine needs beside the archive. A qcow2 file cannot add to them,
    /// because nodes refuse backing files.
    fn needs(&self, node: u64, machine: &BackedUpVm) -> Vec<String> {
        let spec = &machine.vm.spec;
        let booted = spec.kernel.iter();
        let booted = booted.flat_map(|it| [("kernel", &it.kernel), ("initrd", &it.initrd)]);
        let disks = spec.disks.iter().map(|disk| match disk.read_only {
            _ if !disk.base.is_empty() => ("base image", &disk.base),
            true => ("read-only disk", &disk.image),
            false => ("writable disk", &disk.image),
        });
        let named = booted.chain(disks).filter(|(_, name)| !name.is_empty());
        let mut needs: Vec<_> = named
            .map(|(kind, name)| format!("the {kind} {name}"))
            .collect();
        if !self.has_overlays(node, machine) {
            needs.push(format!("a lost disk in {}", machine.folder.display()));
        }
        needs
    }
}

const REMEDY: &str = "\nRestored machines do not start without these files. Keep a copy of each node's image folder, and copy writable disks while their machines are stopped.";
const UNKNOWN: &str = "possibly nodes that `--nodes` has left out, and snapshots of running machines: the release that wrote the backup did not record them";
/// Maximum size of the records and notices of all nodes, which are held in memory.
const MAX_KEPT_BYTES: usize = 1 << 30;
