//! [`PageSums`]: notices that a page of an open database has changed on the disk.
//!
//! redb verifies its checksums only when it opens a file. It reads every page in use for that, so
//! afterwards each page that it may read has passed through this process, and its checksum is known.

use std::{collections::BTreeMap, io};

/// The checksums of the pages that were read or written. They need 0.2 % of the size of the file.
#[derive(Debug, Default)]
pub(super) struct PageSums(BTreeMap<u64, Box<[Option<u32>; GROUP]>>);

impl PageSums {
    /// Returns the checksums of the pages that `data` at this offset touches. A part of a page has none.
    pub(super) fn of(offset: u64, data: &[u8]) -> Vec<(u64, Option<u32>)> {
        let end = offset + data.len() as u64;
        let sum = |page: u64| {
            let start = usize::try_from((page * PAGE_BYTES).checked_sub(offset)?).ok()?;
            data.get(start..start + PAGE_BYTES as usize)
                .map(crc32fast::hash)
        };
        (offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES))
            .map(|page| (page, sum(page)))
            .collect()
    }

    pub(super) fn note_written(&mut self, sums: Vec<(u64, Option<u32>)>) {
        for (page, sum) in sums {
            *self.entry(page) = sum;
        }
    }

    /// Compares pages that were read with their previous content.
    pub(super) fn check_read(&mut self, sums: Vec<(u64, Option<u32>)>) -> io::Result<()> {
        for (page, sum) in sums
            .into_iter()
            .filter_map(|(page, sum)| Some((page, sum?)))
        {
            if *self.entry(page).get_or_insert(sum) != sum {
                let problem = format!(
                    "is damaged at byte {}: check the disk, and restart the node",
                    page * PAGE_BYTES
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
            }
        }
        Ok(())
    }

    /// Forgets the pages that do not fit into a file of this length.
    pub(super) fn truncate(&mut self, length_bytes: u64) {
        let end = length_bytes / PAGE_BYTES;
        self.0.split_off(&(end / GROUP as u64 + 1));
        if let Some(last) = self.0.get_mut(&(end / GROUP as u64)) {
            last[(end % GROUP as u64) as usize..].fill(None);
        }
    }

    fn entry(&mut self, page: u64) -> &mut Option<u32> {
        let group = self
            .0
            .entry(page / GROUP as u64)
            .or_insert_with(|| Box::new([None; GROUP]));
        &mut group[(page % GROUP as u64) as usize]
    }
}

/// Size of redb's smallest page. Larger pages are multiples of it.
const PAGE_BYTES: u64 = 4096;
/// Number of checksums that are allocated together.
const GROUP: usize = 512;
