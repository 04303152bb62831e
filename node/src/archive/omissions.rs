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
use blixard_services::vm::{BackedUpVm, OwnDisk};

use super::format::{OMITTED, RECORDS, file_path, image_path};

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

    /// Returns one line for each omission.
    pub(crate) fn lines(&self) -> io::Result<Vec<String>> {
        let mut lines = Vec::new();
        for (node, machines) in self.machines()? {
            for machine in machines {
                let name = &machine.vm.name;
                let needs = self.needs(node, &machine).into_iter();
                lines.extend(needs.map(|it| format!("node {node}: {it} of the machine {name}")));
            }
        }
        lines.extend(self.noted());
        Ok(lines)
    }

    /// Returns the omissions that the records of the machines do not show.
    pub(crate) fn noted(&self) -> Vec<String> {
        let added = self.files.get(Path::new(OMITTED));
        added
            .map_or_else(|| UNKNOWN.into(), |it| String::from_utf8_lossy(it))
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Returns whether the archive has this file in the folder of a node.
    pub(crate) fn has(&self, node: u64, path: impl AsRef<Path>) -> bool {
        self.files
            .contains_key(&Path::new(&format!("nodes/{node}")).join(path))
    }

    /// Returns the positions of the machine's writable files that the archive has.
    pub(crate) fn carried(&self, node: u64, machine: &BackedUpVm) -> Vec<u32> {
        let files = (0..)
            .zip(&machine.vm.spec.disks)
            .filter(|(_, it)| !it.read_only && it.base.is_empty());
        let carried = files.filter(|(index, it)| {
            self.has(
                node,
                machine.folder.join(OwnDisk::copy_name(*index as usize, it)),
            )
        });
        carried.map(|it| it.0).collect()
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
        let carried = self.carried(node, machine);
        let booted = spec
            .kernel
            .iter()
            .flat_map(|it| [("kernel", &it.kernel), ("initrd", &it.initrd)]);
        let booted = booted.map(|(kind, name)| {
            (
                kind,
                name,
                name.is_empty() || self.has(node, file_path(name)),
            )
        });
        let disks = (0..)
            .zip(&spec.disks)
            .map(|(index, disk)| match disk.read_only {
                _ if !disk.base.is_empty() => (
                    "base image",
                    &disk.base,
                    self.has(node, image_path(&disk.base)),
                ),
                true => (
                    "read-only disk",
                    &disk.image,
                    self.has(node, file_path(&disk.image)),
                ),
                false => ("writable disk", &disk.image, carried.contains(&index)),
            });
        let missing = booted.chain(disks).filter(|it| !it.2);
        let mut needs = Vec::from_iter(missing.map(|(kind, name, _)| format!("the {kind} {name}")));
        if !self.has_overlays(node, machine) {
            needs.push(format!("a lost disk in {}", machine.folder.display()));
        }
        needs
    }
}

/// Lists omissions below a heading.
pub(crate) fn report(heading: &str, lines: &[String]) -> String {
    lines.iter().fold(format!("{heading}:"), |text, it| {
        format!("{text}\n  {}", OneLine(it))
    })
}

const UNKNOWN: &str = "possibly nodes that `--nodes` has left out, and snapshots of running machines: the release that wrote the backup did not record them";
/// Maximum size of the records and notices of all nodes, which are held in memory.
const MAX_KEPT_BYTES: usize = 1 << 30;
