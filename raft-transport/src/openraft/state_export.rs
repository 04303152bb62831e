//! [`StateExport`]: the replicated map in the format of a snapshot, read directly from the database.

use std::{
    fmt,
    io::{self, Read},
};

use redb::{Database, OwnedRange, ReadableDatabase};

use super::{
    applied::Applied,
    format::Part,
    snapshot_file::SnapshotEncoder,
    state::{STATE, broken, existing_table},
};

/// Consistent copy of the replicated map, which is created while it is read. Its content is that of a [`SnapshotFile`](super::SnapshotFile).
///
/// It needs no space on the disk, and later changes of the map do not affect it. Its size is not known in advance, because the database
/// would have to read all pages twice.
pub struct StateExport {
    pairs: Option<OwnedRange<&'static [u8], &'static [u8]>>,
    /// Encodes into a buffer, of which `read_bytes` were read.
    encoder: SnapshotEncoder<Vec<u8>>,
    read_bytes: usize,
    is_complete: bool,
}

impl StateExport {
    pub(super) fn new(database: &Database) -> io::Result<Self> {
        let transaction = database.begin_read().map_err(broken)?;
        let meta = Applied::of(&transaction)?.into_meta();
        let encoder = SnapshotEncoder::new(Vec::new(), &Part(&meta))?;
        let pairs = existing_table(&transaction, STATE)?
            .map(|table| table.range_owned(..).map_err(broken))
            .transpose()?;
        Ok(Self {
            pairs,
            encoder,
            read_bytes: 0,
            is_complete: false,
        })
    }
}

impl Read for StateExport {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.read_bytes == self.encoder.out.len() {
            self.encoder.out.clear();
            self.read_bytes = 0;
            while self.encoder.out.len() < out.len() && !self.is_complete {
                match self.pairs.as_mut().and_then(Iterator::next) {
                    Some(pair) => {
                        let (key, value) = pair.map_err(broken)?;
                        self.encoder.pair(key.value(), value.value())?;
                    }
                    None => {
                        self.encoder.end()?;
                        self.is_complete = true;
                    }
                }
            }
        }
        let read = (&self.encoder.out[self.read_bytes..]).read(out)?;
        self.read_bytes += read;
        Ok(read)
    }
}

impl fmt::Debug for StateExport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateExport").finish_non_exhaustive()
    }
}
