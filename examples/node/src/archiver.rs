//! [`Archiver`]: writes a backup while its next data is received.

use std::io;

use bytes::Bytes;
use tokio::{
    sync::mpsc::{Receiver, Sender, channel},
    task::{JoinHandle, spawn_blocking},
};

use crate::archive::ArchiveWriter;

/// Writes an archive on a thread of its own.
///
/// Otherwise, no data would be received while the disk is busy.
#[derive(Debug)]
pub struct Archiver {
    steps: Sender<Step>,
    /// Ends early if a step fails. `None` after its error was returned.
    thread: Option<JoinHandle<io::Result<u64>>>,
}

#[derive(Debug)]
enum Step {
    Begin { path: String },
    Data(Bytes),
    End { size_bytes: u64 },
    Finish,
}

impl Archiver {
    /// Starts the thread.
    #[must_use]
    pub fn new(archive: ArchiveWriter) -> Self {
        let (steps, next) = channel(QUEUED);
        Self {
            steps,
            thread: Some(spawn_blocking(|| write(archive, next))),
        }
    }

    /// Begins a file. Its data follows.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub async fn begin(&mut self, path: String) -> io::Result<()> {
        self.send(Step::Begin { path }).await
    }

    /// Writes data of the current file.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub async fn data(&mut self, data: Bytes) -> io::Result<()> {
        self.send(Step::Data(data)).await
    }

    /// Completes the current file, which must have this size.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub async fn end(&mut self, size_bytes: u64) -> io::Result<()> {
        self.send(Step::End { size_bytes }).await
    }

    /// Completes the archive, and returns its size in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if a step has failed.
    pub async fn finish(mut self) -> io::Result<u64> {
        self.send(Step::Finish).await?;
        self.join().await
    }

    /// Deletes the incomplete archive.
    pub async fn cancel(self) {
        let Self { steps, thread } = self;
        drop(steps);
        if let Some(thread) = thread {
            let _ = thread.await;
        }
    }

    async fn send(&mut self, step: Step) -> io::Result<()> {
        match self.steps.send(step).await {
            Ok(()) => Ok(()),
            Err(_) => self.join().await.map(drop),
        }
    }

    async fn join(&mut self) -> io::Result<u64> {
        match self.thread.take() {
            Some(thread) => thread.await?,
            None => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// Performs the steps. If they end early, the incomplete archive is deleted.
fn write(mut archive: ArchiveWriter, mut next: Receiver<Step>) -> io::Result<u64> {
    loop {
        match next.blocking_recv() {
            Some(Step::Begin { path }) => archive.begin(&path)?,
            Some(Step::Data(data)) => archive.data(&data)?,
            Some(Step::End { size_bytes }) => archive.end(size_bytes)?,
            Some(Step::Finish) => return archive.finish(),
            None => return Err(io::ErrorKind::Interrupted.into()),
        }
    }
}

/// Number of parts that wait for the disk.
const QUEUED: usize = 64;
