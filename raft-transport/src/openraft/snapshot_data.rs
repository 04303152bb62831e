//! [`SnapshotData`]: the types in which a state machine can provide its snapshots.

use std::{
    fs::File,
    io::{self, Cursor},
};

use super::snapshot_file::SnapshotFile;

/// A type for `RaftStateMachine::SnapshotData`. Select it with [`Clients::snapshots`](super::Clients::snapshots).
///
/// The transport sends all bytes, whatever the position of a cursor or a file. A received snapshot has the position 0. A received file is
/// deleted after the installation, so the state machine must keep it open or copy it. Both methods may block.
pub trait SnapshotData: Sized + Send + 'static {
    /// Returns the bytes to be sent.
    ///
    /// # Errors
    /// Returns an error if the snapshot cannot be read.
    fn into_file(self) -> io::Result<SnapshotFile>;

    /// Converts a received snapshot, whose transfer was verified.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read. The member then refuses the snapshot, and keeps running.
    fn from_file(file: SnapshotFile) -> io::Result<Self>;
}

impl SnapshotData for SnapshotFile {
    fn into_file(self) -> io::Result<SnapshotFile> {
        Ok(self)
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        Ok(file)
    }
}

impl SnapshotData for Vec<u8> {
    fn into_file(self) -> io::Result<SnapshotFile> {
        Ok(SnapshotFile::of_bytes(self))
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        let mut bytes = vec![0; file.len_bytes()?.try_into().map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl SnapshotData for Cursor<Vec<u8>> {
    fn into_file(self) -> io::Result<SnapshotFile> {
        self.into_inner().into_file()
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        Vec::from_file(file).map(Self::new)
    }
}

impl SnapshotData for File {
    fn into_file(self) -> io::Result<SnapshotFile> {
        Ok(SnapshotFile::of_file(self))
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        Self::open(file.path())
    }
}

impl SnapshotData for tokio::fs::File {
    fn into_file(self) -> io::Result<SnapshotFile> {
        let file = self.try_into_std();
        file.map_err(|_| io::Error::other("the file is still being written: flush it"))?
            .into_file()
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        File::from_file(file).map(Self::from_std)
    }
}

impl<D: SnapshotData> SnapshotData for Box<D> {
    fn into_file(self) -> io::Result<SnapshotFile> {
        D::into_file(*self)
    }

    fn from_file(file: SnapshotFile) -> io::Result<Self> {
        D::from_file(file).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn a_file_is_sent_from_its_start_and_outlives_its_name() {
        let path =
            std::env::temp_dir().join(format!("blixard-snapshot-data-{}", std::process::id()));
        let content = Vec::from_iter((0..100_000_u32).flat_map(u32::to_le_bytes));
        let mut written = File::create_new(&path).unwrap();
        written.write_all(&content).unwrap();
        let mut received = File::from_file(SnapshotFile::open(path.clone()).unwrap()).unwrap();
        std::fs::remove_file(path).unwrap();

        let sent = Box::new(tokio::fs::File::from_std(written))
            .into_file()
            .unwrap();
        assert!(Vec::from_file(sent).unwrap() == content);
        let mut read = Vec::new();
        received.read_to_end(&mut read).unwrap();
        assert!(read == content);
    }
}
