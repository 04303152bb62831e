//! [`SimulatedFile`]: a database on a simulated host, which loses what was not synced when the host crashes.

use std::{
    fs::File,
    io,
    ops::Range,
    sync::{Mutex, MutexGuard},
};

use redb::{BackendError, StorageBackend, backends::FileBackend};

use crate::{platform::Program, state::lock};

/// Keeps the content in memory, as the page cache does. The real file stands for the disk, and changes only with a sync.
#[derive(Debug)]
pub(super) struct SimulatedFile {
    program: Program,
    disk: FileBackend,
    cache: Mutex<Cache>,
}

#[derive(Debug)]
struct Cache {
    content: Vec<u8>,
    dirty: Vec<Range<usize>>,
    /// Shortest length since the last sync.
    shortest: usize,
}

impl SimulatedFile {
    pub(super) fn new(program: Program, file: File) -> io::Result<Self> {
        let disk = FileBackend::new(file);
        let mut content = vec![0; disk.len()? as usize];
        disk.read(0, &mut content)?;
        let cache = Mutex::new(Cache {
            shortest: content.len(),
            content,
            dirty: Vec::new(),
        });
        Ok(Self {
            program,
            disk,
            cache,
        })
    }

    /// Fails after a crash, because the destructors of the program still run.
    fn cache(&self) -> io::Result<MutexGuard<'_, Cache>> {
        if self.program.has_crashed() {
            return Err(io::Error::other("the simulated host has crashed"));
        }
        Ok(lock(&self.cache))
    }
}

impl StorageBackend for SimulatedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.cache()?.content.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(io::Read::read_exact(
            &mut self
                .cache()?
                .content
                .get(offset as usize..)
                .unwrap_or_default(),
            out,
        )?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let (mut cache, length) = (self.cache()?, length as usize);
        // Without optimization, `resize` would fill the bytes one by one.
        let zeros = vec![0; length.saturating_sub(cache.content.len())];
        cache.content.extend_from_slice(&zeros);
        cache.content.truncate(length);
        cache.shortest = cache.shortest.min(length);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let (mut cache, range) = (self.cache()?, offset as usize..offset as usize + data.len());
        cache
            .content
            .get_mut(range.clone())
            .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?
            .copy_from_slice(data);
        cache.dirty.push(range);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let Cache {
            content,
            dirty,
            shortest,
        } = &mut *self.cache()?;
        self.disk
            .set_len(std::mem::replace(shortest, content.len()) as u64)?;
        self.disk.set_len(content.len() as u64)?;
        let mut kept = dirty.drain(..).filter(|it| it.start < content.len());
        kept.try_for_each(|it| {
            self.disk.write(
                it.start as u64,
                &content[it.start..it.end.min(content.len())],
            )
        })
    }
}
