//! Files of a node's data folder: copies them, removes them and damages them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use blixard_harness::seed::Seed;

/// Files and folders of the Raft engine. The folder of a node also contains its keys.
const NAMES: [&str; 3] = ["log.redb", "state.redb", SNAPSHOTS];
const SNAPSHOTS: &str = "snapshots";

/// A file of the data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataFile {
    Log,
    State,
    NewestSnapshot,
    Mark,
}

impl DataFile {
    /// Returns the path of the file in the folder of a node.
    pub(crate) fn path(self, own: &Path) -> PathBuf {
        match self {
            Self::Log => own.join("log.redb"),
            Self::State => own.join("state.redb"),
            Self::Mark => marks(own).next().unwrap(),
            // The names begin with the index of the last entry, with leading zeros.
            Self::NewestSnapshot => files(&own.join(SNAPSHOTS)).pop().unwrap(),
        }
    }
}

/// Damage of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    Empty,
    /// The file has lost a part of random length at its end.
    Truncated,
    /// The file begins with zeros. Their number is random.
    Zeroed,
    /// A bit has flipped in each copy of the last acknowledged key, or else at a random place.
    Flipped,
    /// A bit has flipped in the record of the last commit, in the header of a database.
    LastCommit,
}

impl Damage {
    /// Damages a file in place, so that the file is not a copy.
    pub(crate) fn apply(self, path: &Path, key: &str, seed: &mut Seed) {
        let mut content = fs::read(path).unwrap();
        let part = usize::try_from(seed.below(content.len() as u64)).unwrap();
        match self {
            Self::Empty => content.clear(),
            Self::Truncated => content.truncate(part),
            Self::Zeroed => content[..=part].fill(0),
            Self::Flipped => {
                let places =
                    (0..content.len()).filter(|at| content[*at..].starts_with(key.as_bytes()));
                let places: Vec<usize> = places.collect();
                for at in if places.is_empty() {
                    vec![part]
                } else {
                    places
                } {
                    content[at] ^= 1;
                }
            }
            Self::LastCommit => {
                // A bit of byte 9 selects one of two slots of 128 bytes, which begin at byte 64.
                let slot = usize::from(content[9] & 1);
                content[64 + slot * 128 + 16] ^= 1;
            }
        }
        println!("    {self:?} at {part}: {}", path.display());
        fs::write(path, content).unwrap();
    }
}

/// Removes all data, or leaves empty files.
pub(crate) fn lose(own: &Path, leaves_files: bool) {
    remove(own);
    if leaves_files {
        for name in ["log.redb", "state.redb"] {
            fs::write(own.join(name), "").unwrap();
        }
    }
}

pub(crate) fn remove(own: &Path) {
    for path in paths(own) {
        let removed = if path.is_dir() {
            fs::remove_dir_all(path)
        } else {
            fs::remove_file(path)
        };
        removed.unwrap();
    }
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for (path, content) in read(from) {
        let target = to.join(path);
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::write(target, content).unwrap();
    }
    fs::create_dir_all(to.join(SNAPSHOTS)).unwrap();
}

/// Moves the files to another folder on the same disk, where they remain the same files.
pub(crate) fn rename(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in paths(from) {
        fs::rename(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

/// Returns the content of all files. The paths are relative to the folder.
pub(crate) fn read(own: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    paths(own)
        .filter(|path| path.is_file())
        .chain(files(&own.join(SNAPSHOTS)))
        .map(|path| {
            let name = path.strip_prefix(own).unwrap().to_owned();
            (name, fs::read(path).unwrap())
        })
        .collect()
}

fn paths(own: &Path) -> impl Iterator<Item = PathBuf> {
    marks(own).chain(NAMES.map(|name| own.join(name)))
}

fn marks(own: &Path) -> impl Iterator<Item = PathBuf> {
    files(own)
        .into_iter()
        .filter(|path| path.extension().is_some_and(|it| it == "mark"))
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Moves a data folder aside, and puts a copy in its place.
pub(crate) fn replace_by_copy(own: &Path, aside: &Path) {
    rename(own, aside);
    copy(aside, own);
}
