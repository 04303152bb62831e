//! [`PacedFile`]: writes a large file without delaying the other files on the disk.

use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
};

/// File whose data is synced at short intervals while it is written.
///
/// Otherwise, the system collects up to gigabytes in memory, and everyone who syncs another file waits until they are on the disk. The log of a
/// Raft member cannot acknowledge writes in this time.
#[derive(Debug)]
pub struct PacedFile {
    file: File,
    unsynced_bytes: usize,
}

impl PacedFile {
    /// Number of bytes after which a file is synced. A disk writes them within a few hundredths of a second.
    pub const SYNC_BYTES: usize = 8 << 20;

    /// Continues to write an open file.
    #[must_use]
    pub const fn new(file: File) -> Self {
        Self {
            file,
            unsynced_bytes: 0,
        }
    }

    /// Returns the file.
    #[must_use]
    pub const fn get_ref(&self) -> &File {
        &self.file
    }
}

impl Write for PacedFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let written = self.file.write(data)?;
        self.unsynced_bytes += written;
        if self.unsynced_bytes >= Self::SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for PacedFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}
