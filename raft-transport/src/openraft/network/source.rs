//! [`Source`]: reads a snapshot for one upload.

use std::{
    io::{self, SeekFrom},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncSeek, ReadBuf},
    task::JoinHandle,
};

use crate::{openraft::snapshot_file::SnapshotFile, platform::spawn_blocking};

/// Reader with its own position. Uploads to several members share the open file, whose name may be gone.
pub(super) struct Source {
    file: SnapshotFile,
    offset: u64,
    reading: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Source {
    pub(super) const fn new(file: SnapshotFile) -> Self {
        Self {
            file,
            offset: 0,
            reading: None,
        }
    }
}

impl AsyncRead for Source {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let reading = this.reading.get_or_insert_with(|| {
            let (file, offset, wanted) = (this.file.clone(), this.offset, out.remaining());
            spawn_blocking(move || {
                let mut bytes = vec![0; wanted];
                let read = file.read_at(&mut bytes, offset)?;
                bytes.truncate(read);
                Ok(bytes)
            })
        });
        let read = ready!(Pin::new(reading).poll(cx));
        this.reading = None;
        let mut bytes = read??;
        bytes.truncate(out.remaining());
        out.put_slice(&bytes);
        this.offset += bytes.len() as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for Source {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        let SeekFrom::Start(offset) = position else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        (self.offset, self.reading) = (offset, None);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.offset))
    }
}
