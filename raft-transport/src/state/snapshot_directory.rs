//! [`SnapshotDirectory`]: chooses the directory for incoming snapshots, and deletes the files of earlier runs.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use blixard_rpc::{Result, Status};

use crate::{config::TransportConfig, member::MemberId, random::random, snapshot::TemporaryFile};

/// The directory of the configuration, or else one in the engine's data folder, or else a temporary directory on a disk.
#[derive(Debug)]
pub(crate) struct SnapshotDirectory(Mutex<Option<PathBuf>>);

impl SnapshotDirectory {
    pub(crate) fn new(config: &TransportConfig) -> Self {
        let directory = configured(config).or_else(|| {
            let persistent = PathBuf::from(PERSISTENT_TEMPORARY);
            first_on_disk(
                [env::temp_dir()]
                    .into_iter()
                    .chain(persistent.is_dir().then_some(persistent)),
            )
        });
        directory.iter().for_each(|it| clean(config, it));
        Self(Mutex::new(directory))
    }

    /// Sets the data folder of the engine.
    #[cfg(feature = "openraft-0-10")]
    pub(crate) fn set_data_folder(&self, config: &TransportConfig, folder: &Path) {
        if configured(config).is_none() {
            let directory = folder.join("incoming");
            clean(config, &directory);
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(directory);
        }
    }

    /// Returns the path for a new upload.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if no directory on a disk is known.
    pub(crate) fn new_path(&self, config: &TransportConfig, from: MemberId) -> Result<PathBuf> {
        let directory = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = directory.as_ref().ok_or_else(|| {
            Status::failed_precondition(format!(
                "the temporary directories of member {} are in memory: set its `snapshot.directory` to a directory in its data folder",
                config.id
            ))
        })?;
        let name = format!("{}{from}-{:016x}{SUFFIX}", prefix(config), random());
        Ok(directory.join(name))
    }
}

fn configured(config: &TransportConfig) -> Option<PathBuf> {
    Some(config.snapshot.directory.clone()).filter(|it| !it.as_os_str().is_empty())
}

fn first_on_disk(directories: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    directories.into_iter().find(|it| !is_in_memory(it))
}

#[cfg(target_os = "linux")]
fn is_in_memory(directory: &Path) -> bool {
    /// The types of tmpfs and ramfs in statfs(2).
    const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    // A missing directory will be created on the file system of its nearest ancestor.
    let mut ancestors = directory.ancestors();
    let found = ancestors.find_map(|it| rustix::fs::statfs(it).ok());
    found.is_some_and(|it| IN_MEMORY.contains(&(it.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
const fn is_in_memory(_: &Path) -> bool {
    false
}

/// Deletes files that an earlier run of this member has left in the directory. Skips files that are in use.
fn clean(config: &TransportConfig, directory: &Path) {
    let prefix = prefix(config);
    let Ok(entries) = fs::read_dir(directory) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(&prefix) && name.ends_with(SUFFIX) {
            drop(TemporaryFile::open_unused(entry.path()));
        }
    }
}

/// Returns the common prefix of the file names of this member.
fn prefix(config: &TransportConfig) -> String {
    // The name of the cluster is hashed because it may contain characters that file names must not contain.
    let cluster = blake3::hash(config.cluster.as_bytes()).to_hex();
    format!("upload-{}-{}-", &cluster[..16], config.id)
}

const SUFFIX: &str = ".part";
/// The temporary directory that Unix systems keep across restarts.
const PERSISTENT_TEMPORARY: &str = "/var/tmp";

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_temporary_directory_in_memory_is_not_used() {
        let [memory, missing, disk] =
            ["/dev/shm", "/dev/shm/missing", env!("CARGO_MANIFEST_DIR")].map(PathBuf::from);
        assert_eq!(first_on_disk([memory.clone(), missing]), None);
        assert_eq!(first_on_disk([memory, disk.clone()]), Some(disk));
    }

    #[test]
    fn the_default_directory_is_the_same_after_a_restart() {
        let config = TransportConfig::new("orders", 1);
        let path = SnapshotDirectory::new(&config).new_path(&config, 2);
        let directory = path.unwrap().parent().unwrap().to_owned();
        assert!([env::temp_dir(), PERSISTENT_TEMPORARY.into()].contains(&directory));
    }
}
