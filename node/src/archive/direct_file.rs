//! [`DirectFile`]: writes a large file past the page cache.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt as _,
};

use blixard_services::paced_file::PacedFile;

/// A new file that is written in large blocks with `O_DIRECT`.
///
/// Filling, writing back and freeing cached pages would take about a third of the processor time of a backup. If the file system does not
/// support direct writes, the file is synced at short intervals instead, so that the logs of nodes on the same disk do not wait for it.
#[derive(Debug)]
pub(crate) struct DirectFile {
    file: File,
    is_direct: bool,
    /// Contains padding up to `start`, which is aligned in memory, and then the data that follows `written_bytes`. Never reallocated.
    buffer: Vec<u8>,
    start: usize,
    /// A multiple of [`BLOCK_BYTES`].
    written_bytes: u64,
}

impl DirectFile {
    /// Begins to write an empty file.
    pub(crate) fn new(file: File) -> Self {
        let mut buffer = Vec::<u8>::with_capacity(ALIGNMENT_BYTES + BLOCK_BYTES);
        let start = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT_BYTES;
        buffer.resize(start, 0);
        Self {
            is_direct: set_direct(&file, true).is_ok(),
            file,
            buffer,
            start,
            written_bytes: 0,
        }
    }

    /// Returns the number of bytes that were appended.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.written_bytes + (self.buffer.len() - self.start) as u64
    }

    /// Replaces bytes that were appended before.
    pub(crate) fn overwrite(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let in_file = self
            .written_bytes
            .saturating_sub(offset)
            .min(data.len() as u64);
        let (in_file, in_buffer) = data.split_at(in_file as usize);
        let at = self.start + offset.saturating_sub(self.written_bytes) as usize;
        self.buffer[at..at + in_buffer.len()].copy_from_slice(in_buffer);
        self.write_unaligned(offset, in_file)
    }

    /// Writes the remaining data, and syncs the file. Nothing may be appended afterwards.
    pub(crate) fn finish(&self) -> io::Result<()> {
        self.write_unaligned(self.written_bytes, &self.buffer[self.start..])?;
        self.file.sync_all()
    }

    fn write_unaligned(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if !self.is_direct {
            return self.file.write_all_at(data, offset);
        }
        set_direct(&self.file, false)?;
        self.file.write_all_at(data, offset)?;
        set_direct(&self.file, true)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let write = || {
            self.file
                .write_all_at(&self.buffer[self.start..], self.written_bytes)
        };
        match write() {
            // The file system accepts the flag, but needs another alignment.
            Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                set_direct(&self.file, false)?;
                write()?;
                self.is_direct = false;
            }
            written => written?,
        }
        self.buffer.truncate(self.start);
        self.written_bytes += BLOCK_BYTES as u64;
        if !self.is_direct
            && self
                .written_bytes
                .is_multiple_of(PacedFile::SYNC_BYTES as u64)
        {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl Write for DirectFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.start + BLOCK_BYTES {
            self.write_block()?;
        }
        let taken = data.len().min(self.start + BLOCK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&data[..taken]);
        Ok(taken)
    }

    /// Does nothing, because only [`finish`](Self::finish) can write a part of a block.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(target_os = "linux")]
fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_direct);
    Ok(fcntl_setfl(file, flags)?)
}

#[cfg(not(target_os = "linux"))]
fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Size of a write. A larger buffer would not stay in the cache of the processor.
const BLOCK_BYTES: usize = 2 << 20;
/// Alignment of memory that suits disks with sectors of up to 4 KiB.
const ALIGNMENT_BYTES: usize = 4096;

#[cfg(test)]
mod tests {
    use blixard_harness::folder::Folder;

    use super::*;

    #[test]
    fn bytes_are_replaced_in_the_file_in_the_buffer_and_across_both() {
        let folder = Folder::new("direct-file");
        let path = folder.path().join("file");
        for (size_bytes, is_direct) in [
            (3 * BLOCK_BYTES, true),
            (2 * BLOCK_BYTES + 77, true),
            (2 * BLOCK_BYTES + 77, false),
        ] {
            let mut file = DirectFile::new(File::create(&path).unwrap());
            if file.is_direct && !is_direct {
                set_direct(&file.file, false).unwrap();
                file.is_direct = false;
            }
            let mut expected: Vec<u8> = (0..=250).cycle().take(size_bytes).collect();
            file.write_all(&expected).unwrap();
            assert_eq!(file.size_bytes(), size_bytes as u64);
            for offset in [3, 2 * BLOCK_BYTES - 2, size_bytes - 5] {
                file.overwrite(offset as u64, b"other").unwrap();
                expected[offset..offset + 5].copy_from_slice(b"other");
            }
            file.finish().unwrap();
            assert!(std::fs::read(&path).unwrap() == expected, "{size_bytes}");
        }
    }
}
