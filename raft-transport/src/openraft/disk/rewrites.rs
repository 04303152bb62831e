//! [`Rewrites`]: omits the unchanged blocks when a large page of a database is written again.
//!
//! For a quick start after a crash, redb stores its map of free pages with every commit. The map has up to 512 KiB, alternates between a few
//! places, and changes only in a few bits. Without this module, the map would be most of what a busy member writes to its disk.

use std::{collections::VecDeque, io, ops::RangeInclusive, sync::Mutex};

use crate::state::lock;

/// Copies of the last large pages that this process has written, with their offsets.
///
/// The file itself is not compared, because the page cache can differ from the disk after a failed sync of an earlier process. All writes to
/// the file must pass through this type. Concurrent writes must not overlap.
#[derive(Debug, Default)]
pub(super) struct Rewrites(Mutex<VecDeque<(u64, Vec<u8>)>>);

impl Rewrites {
    /// Calls `write` for the parts of `data` that the file may not contain yet.
    pub(super) fn write(
        &self,
        offset: u64,
        data: &[u8],
        mut write: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        // After a failed write, the content is unknown, so the copy is only returned on success.
        let copy = match self.take(offset, data.len()) {
            Some(mut copy) => {
                let blocks = copy.chunks(BLOCK_BYTES).zip(data.chunks(BLOCK_BYTES));
                let changed: Vec<bool> = blocks.map(|(old, new)| old != new).collect();
                let mut start = 0;
                for run in changed.chunk_by(PartialEq::eq) {
                    let end = data.len().min(start + run.len() * BLOCK_BYTES);
                    if run[0] {
                        write(offset + start as u64, &data[start..end])?;
                        copy[start..end].copy_from_slice(&data[start..end]);
                    }
                    start = end;
                }
                copy
            }
            None if PAGE_BYTES.contains(&data.len()) => {
                write(offset, data)?;
                data.to_vec()
            }
            None => return write(offset, data),
        };
        let mut pages = lock(&self.0);
        pages.truncate(MAX_PAGES - 1);
        pages.push_front((offset, copy));
        Ok(())
    }

    /// Removes all copies. Call this method when the length of the file changes.
    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Removes the copies that overlap a range. Returns the copy of exactly this range.
    fn take(&self, offset: u64, len: usize) -> Option<Vec<u8>> {
        let mut pages = lock(&self.0);
        if let Some(at) = pages
            .iter()
            .position(|(start, copy)| (*start, copy.len()) == (offset, len))
        {
            // Copies never overlap each other.
            return pages.remove(at).map(|(_, copy)| copy);
        }
        pages.retain(|(start, copy)| {
            *start >= offset + len as u64 || start + copy.len() as u64 <= offset
        });
        None
    }
}

/// Size of a block of the file system.
const BLOCK_BYTES: usize = 4096;
/// Sizes of the pages of which copies are kept.
const PAGE_BYTES: RangeInclusive<usize> = 32 << 10..=512 << 10;
const MAX_PAGES: usize = 8;

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const PAGE: usize = *PAGE_BYTES.start();

    #[test]
    fn only_changed_blocks_are_written() {
        let (rewrites, mut page) = (Rewrites::default(), vec![0; PAGE]);
        let written = |page: &[u8]| {
            let mut parts = Vec::new();
            let note = |offset, data: &[u8]| {
                parts.push((offset, data.len()));
                Ok(())
            };
            rewrites.write(0, page, note).unwrap();
            parts
        };
        assert_eq!(written(&page), [(0, PAGE)]);
        for at in [4095, 4096, 20_000] {
            page[at] = 1;
        }
        assert_eq!(written(&page), [(0, 8192), (16384, 4096)]);
        assert!(written(&page).is_empty());
        rewrites.clear();
        assert_eq!(written(&page), [(0, PAGE)]);
    }

    proptest! {
        #[test]
        fn the_file_contains_every_successful_write(
            writes in vec((0..3_usize, 0..3_usize, 0..2_u8, 0..PAGE, prop::bool::weighted(0.1)), 1..60),
        ) {
            let (rewrites, mut file) = (Rewrites::default(), vec![9; 3 * PAGE]);
            for (place, size, fill, marked, fails) in writes {
                let (offset, len) = (place * PAGE / 2, [100, PAGE, PAGE + 1][size]);
                let mut data = vec![fill; len];
                data[marked % len] = 7;
                let written = rewrites.write(offset as u64, &data, |offset, data| {
                    file[offset as usize..][..data.len()].copy_from_slice(data);
                    if fails { Err(io::ErrorKind::Other.into()) } else { Ok(()) }
                });
                prop_assert!(written.is_err() || file[offset..][..len] == data);
            }
        }
    }
}
