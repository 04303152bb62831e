//! [`Markers`]: finds the markers in the files of the hosts. It knows nothing of the node's guards.
//!
//! Marker N is a sector of the byte N, at the position N * 4096 of a disk, a snapshot or an image.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use serde_json::Value;

pub(super) type Set = BTreeSet<u8>;

pub(super) const DISK_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Markers {
    /// The markers in each version of a file.
    known: BTreeMap<(u64, u64, SystemTime), Set>,
}

impl Markers {
    /// Returns the markers in a file with its snapshots, or in those files below a folder that count.
    pub(super) fn below(&mut self, path: &Path, counts: &dyn Fn(&Path) -> bool) -> Set {
        // Nodes create and delete files meanwhile.
        let Some(file) = path.metadata().ok().filter(|_| counts(path)) else {
            return Set::new();
        };
        if file.is_dir() {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            return entries
                .flat_map(|it| self.below(&it.path(), counts))
                .collect();
        }
        let version = (file.dev(), file.ino(), file.modified().unwrap());
        if let Some(known) = self.known.get(&version) {
            return known.clone();
        }
        let is_database = path
            .extension()
            .is_some_and(|it| it == "redb" || it == "db");
        let found = if file.is_file() && !is_database {
            read(path)
        } else {
            None
        };
        self.known.extend(found.clone().map(|it| (version, it)));
        found.unwrap_or_default()
    }
}

/// Returns an image that contains one marker.
pub(super) fn image(marker: u8) -> Vec<u8> {
    let mut image = vec![0; DISK_BYTES];
    image[usize::from(marker) * 4096..][..512].fill(marker);
    image
}

/// Returns the command that writes a byte to the place of a marker.
pub(super) fn write(disk: &str, marker: u8, byte: u8) -> String {
    let format = if disk.ends_with(".qcow2") {
        "qcow2"
    } else {
        "raw"
    };
    format!(
        "qemu-io -c 'write -P {byte} {}k 512' -f {format} {disk}",
        4 * u32::from(marker)
    )
}

fn read(path: &Path) -> Option<Set> {
    let content = fs::read(path).ok()?;
    if !content.starts_with(b"QFI\xfb") {
        return Some(in_raw(&content));
    }
    let tool = |words: &[&str], files: &[&Path]| {
        Command::new("qemu-img")
            .args(words)
            .args(files)
            .output()
            .ok()
            .filter(|it| it.status.success())
    };
    let info: Value =
        serde_json::from_slice(&tool(&["info", "-U", "--output=json"], &[path])?.stdout).ok()?;
    let snapshots = info["snapshots"].as_array().into_iter().flatten();
    let snapshots = snapshots.map(|it| Some(format!("snapshot.id={}", it["id"].as_str().unwrap())));
    let (raw, mut found): (PathBuf, _) = (
        std::env::temp_dir().join(format!("markers-{}", std::process::id())),
        Set::new(),
    );
    for snapshot in snapshots.chain([None]) {
        let mut words = vec!["convert", "-U", "-O", "raw"];
        words.extend(snapshot.iter().flat_map(|it| ["-l", it]));
        tool(&words, &[path, &raw])?;
        found.extend(in_raw(&fs::read(&raw).unwrap()));
        fs::remove_file(&raw).unwrap();
    }
    Some(found)
}

fn in_raw(content: &[u8]) -> Set {
    let is_there = |marker: &u8| content[usize::from(*marker) * 4096..][..512] == [*marker; 512];
    (1..=u8::MAX)
        .filter(|it| content.len() == DISK_BYTES && is_there(it))
        .collect()
}
