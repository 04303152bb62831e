//! [`Archiver`]: writes a backup while its next data is received.

use std::{
    io,
    num::NonZeroU32,
    thread::sleep,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::{
    sync::mpsc::{Receiver, Sender, channel},
    task::{JoinHandle, spawn_blocking},
};

use super::format::ArchiveWriter;

/// Writes an archive on a thread of its own.
///
/// Otherwise, no data would be received while the disk is busy.
#[derive(Debug)]
pub(crate) struct Archiver {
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
    /// Starts the thread, which writes at most `max_rate` MiB per second.
    #[must_use]
    pub(crate) fn new(archive: ArchiveWriter, max_rate: NonZeroU32) -> Self {
        let (steps, next) = channel(QUEUED);
        Self {
            steps,
            thread: Some(spawn_blocking(move || write(archive, next, max_rate))),
        }
    }

    /// Begins a file. Its data follows.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub(crate) async fn begin(&mut self, path: String) -> io::Result<()> {
        self.send(Step::Begin { path }).await
    }

    /// Writes data of the current file.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub(crate) async fn data(&mut self, data: Bytes) -> io::Result<()> {
        self.send(Step::Data(data)).await
    }

    /// Completes the current file, which must have this size.
    ///
    /// # Errors
    ///
    /// Returns the error of this step or of a previous one.
    pub(crate) async fn end(&mut self, size_bytes: u64) -> io::Result<()> {
        self.send(Step::End { size_bytes }).await
    }

    /// Completes the archive, and returns its size in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if a step has failed.
    pub(crate) async fn finish(mut self) -> io::Result<u64> {
        self.send(Step::Finish).await?;
        self.join().await
    }

    /// Deletes the incomplete archive.
    pub(crate) async fn cancel(self) {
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
fn write(
    mut archive: ArchiveWriter,
    mut next: Receiver<Step>,
    max_rate: NonZeroU32,
) -> io::Result<u64> {
    let mut pace = Pace {
        max_rate,
        due: Instant::now(),
    };
    loop {
        match next.blocking_recv() {
            Some(Step::Begin { path }) => archive.begin(&path)?,
            Some(Step::Data(data)) => {
                archive.data(&data)?;
                sleep(pace.pause_after(data.len(), Instant::now()));
            }
            Some(Step::End { size_bytes }) => archive.end(size_bytes)?,
            Some(Step::Finish) => return archive.finish(),
            None => return Err(io::ErrorKind::Interrupted.into()),
        }
    }
}

/// Limits the rate of the data. The node sends no faster than the archive is written.
struct Pace {
    max_rate: NonZeroU32,
    /// Time at which the data so far is complete at the maximum rate.
    due: Instant,
}

impl Pace {
    fn pause_after(&mut self, written_bytes: usize, now: Instant) -> Duration {
        let mib = written_bytes as f64 / f64::from(1 << 20);
        let earliest = now.checked_sub(MAX_CATCH_UP).unwrap_or(now);
        self.due = self.due.max(earliest) + Duration::from_secs_f64(mib) / self.max_rate.get();
        let pause = self.due.saturating_duration_since(now);
        if pause < MIN_PAUSE {
            Duration::ZERO
        } else {
            pause
        }
    }
}

/// Longest delay of the disk or the node that the backup makes up for.
const MAX_CATCH_UP: Duration = Duration::from_secs(1);
/// Shorter pauses are combined, because each pause wakes several threads.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Number of parts that wait for the disk.
const QUEUED: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_limited_also_after_a_delay() {
        let start = Instant::now();
        let mut pace = Pace {
            max_rate: NonZeroU32::new(100).unwrap(),
            due: start,
        };
        for (at_ms, mib, pause_ms) in [(0, 1, 0), (0, 9, 100), (600, 50, 0), (60_000, 150, 500)] {
            let pause = pace.pause_after(mib << 20, start + Duration::from_millis(at_ms));
            assert_eq!(pause, Duration::from_millis(pause_ms), "at {at_ms} ms");
        }
    }
}
