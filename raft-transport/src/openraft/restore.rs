//! [`restore`]: creates the data folder of a new cluster from a snapshot.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    machine::Machine,
    member_info::MemberInfo,
    open::{StoreOptions, open},
    recover::inspect,
    snapshot_file::{SnapshotFile, put_in_place},
    store_id::StoreId,
};

/// Creates the data folder of a cluster that consists of one member and has the state of a snapshot. Other members join this cluster with empty
/// folders.
///
/// `options` name the cluster and the member. `info` is the information about the member in the new membership. The folder gets a new id, so
/// that members of an earlier cluster cannot send requests to this one. The folder appears only after the whole snapshot was verified and
/// written.
///
/// # Errors
///
/// Returns an error and creates nothing
///
/// - if `folder` contains files (`AlreadyExists`),
/// - if the snapshot is damaged (`InvalidData`),
/// - if the options do not name a member (`InvalidInput`),
/// - if a file cannot be written.
pub fn restore<M: Machine>(
    folder: impl AsRef<Path>,
    machine: M,
    options: &StoreOptions,
    snapshot: &SnapshotFile,
    info: MemberInfo,
) -> io::Result<StoreId> {
    let folder = folder.as_ref();
    let Some((_, id)) = &options.member else {
        let problem = "the options do not name the member to which the data folder belongs";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
    };
    if fs::read_dir(folder).is_ok_and(|mut files| files.next().is_some()) {
        let problem = format!(
            "{} contains files: move them away, or restore into another folder",
            folder.display()
        );
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, problem));
    }
    let draft = Draft::new(folder)?;
    let (log, state) = open(&draft.0, machine, options)?;
    state.import(snapshot)?;
    drop((log, state));
    let store = inspect::<M>(&draft.0, *id, info)?.finish()?;
    put_in_place(&draft.0, folder)?;
    Ok(store)
}

/// Folder that is deleted on drop, unless it was renamed.
struct Draft(PathBuf);

impl Draft {
    /// Creates the folder beside `folder`. Deletes what an interrupted call has left.
    fn new(folder: &Path) -> io::Result<Self> {
        let mut name = folder.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        let draft = Self(folder.with_file_name(name));
        match fs::remove_dir_all(&draft.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(draft),
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openraft::machine::Nothing;
    use crate::openraft::{recover, snapshot_file::SnapshotWriter};

    #[test]
    fn a_snapshot_becomes_a_cluster_of_one_member() {
        use crate::openraft::format::{Part, engine};

        let name = format!("blixard-restored-{}", std::process::id());
        let draft = Draft::new(&std::env::temp_dir().join(name)).unwrap();
        let root = &draft.0;
        fs::create_dir_all(root).unwrap();
        let meta = engine::SnapshotMeta {
            last_log_id: Some(engine::LogId::new(engine::Committed::new(7), 500)),
            last_membership: engine::StoredMembership::default(),
        };
        let mut writer = SnapshotWriter::create(root.join("tmp"), &Part(&meta)).unwrap();
        writer.pair(b"key", b"value").unwrap();
        let snapshot = writer.finish(&root.join("backup")).unwrap();

        let (folder, options) = (root.join("raft"), StoreOptions::default().member("new", 9));
        let restore = |options: &StoreOptions, snapshot| {
            restore(&folder, Nothing, options, snapshot, MemberInfo::default())
        };
        let error = restore(&StoreOptions::default(), &snapshot).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);

        let mut damaged = fs::read(snapshot.path()).unwrap();
        let end = damaged.len() - 1;
        damaged[end] ^= 1;
        fs::write(root.join("damaged"), damaged).unwrap();
        let damaged = SnapshotFile::open(root.join("damaged")).unwrap();
        let error = restore(&options, &damaged).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        assert!(!folder.exists());

        let store = restore(&options, &snapshot).unwrap();
        let error = restore(&options, &snapshot).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);

        let (log, state) = open(&folder, Nothing, &options).unwrap();
        assert_eq!(log.store_id(), store);
        assert!(!log.is_copy());
        let value = state.reader().view().unwrap().get(b"key").unwrap();
        assert_eq!(value.as_deref(), Some(&b"value"[..]));
        drop((log, state));
        let found = recover(&folder, Nothing, 9, MemberInfo::default()).unwrap();
        assert_eq!(found.last_entry, Some(501));
        assert_eq!(found.members.len(), 1);
        let mut names: Vec<_> = fs::read_dir(root)
            .unwrap()
            .map(|it| it.unwrap().file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["backup", "damaged", "raft"]);
    }
}
