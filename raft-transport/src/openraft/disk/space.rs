//! [`Space`]: repeats writes that fail because the disk is full, and notices a disk that hangs.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use blixard_rpc::internal::LogLimiter;

use crate::state::lock;

/// Repeats writes that fail because the disk is full, until the disk has space. All files of a member share this value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Space(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    closed: Condvar,
    log: LogLimiter<60>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Number of writes that wait for space.
    writes: usize,
    /// Number of snapshots that wait for space.
    snapshots: usize,
    /// Reason of the last failure.
    reason: String,
    /// Start and file of each read, write or sync in progress.
    running: Vec<(Instant, PathBuf)>,
    is_closed: bool,
}

impl Space {
    /// Returns the reason why writes wait, or `None` if no write waits.
    pub(crate) fn blocked(&self) -> Option<String> {
        let waiting = lock(&self.0.waiting);
        if waiting.writes > 0 {
            return Some(waiting.reason.clone());
        }
        let (_, path) = waiting
            .running
            .iter()
            .find(|it| it.0.elapsed() > MAX_STALL)?;
        Some(format!(
            "an access to {} hangs for more than {MAX_STALL:?}: check this disk",
            path.display()
        ))
    }

    /// Executes an operation on the file at `path` once, and counts it as blocked if it hangs.
    pub(crate) fn watch<T>(&self, path: &Path, operation: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        lock(&self.0.waiting).running.push((began, path.to_owned()));
        let result = operation();
        lock(&self.0.waiting)
            .running
            .retain(|it| it.0 != began || it.1 != path);
        result
    }

    /// Returns the reason why a snapshot cannot be built, or `None` if no snapshot waits for space.
    pub(crate) fn blocked_snapshot(&self) -> Option<String> {
        let waiting = lock(&self.0.waiting);
        (waiting.snapshots > 0).then(|| waiting.reason.clone())
    }

    /// Waits before a snapshot is written again. Returns `false` if the caller must give up. Clients can write meanwhile.
    pub(crate) fn wait_for_snapshot(&self, folder: &Path, error: &io::Error) -> bool {
        lock(&self.0.waiting).snapshots += 1;
        let goes_on = self.wait(folder, error, SNAPSHOT_RETRY_INTERVAL);
        lock(&self.0.waiting).snapshots -= 1;
        goes_on
    }

    /// Ends all waiting. Writes then fail if the disk is full.
    pub(crate) fn close(&self) {
        lock(&self.0.waiting).is_closed = true;
        self.0.closed.notify_all();
    }

    /// Executes a write to the file at `path`, and repeats it while the disk is full.
    pub(crate) fn write<T>(
        &self,
        path: &Path,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut result = self.watch(path, &mut write);
        if !matches!(&result, Err(error) if is_full(error)) {
            return result;
        }
        lock(&self.0.waiting).writes += 1;
        while let Err(error) = &result
            && is_full(error)
            && self.wait(path, error, RETRY_INTERVAL)
        {
            result = self.watch(path, &mut write);
        }
        lock(&self.0.waiting).writes -= 1;
        result
    }

    /// Waits before an operation is repeated that has failed because the disk was full. Returns `false` if the caller must give up.
    fn wait(&self, path: &Path, error: &io::Error, time: Duration) -> bool {
        let mut waiting = lock(&self.0.waiting);
        waiting.reason = format!(
            "{} cannot be written: {error}: make room on this disk",
            path.display()
        );
        if self.0.log.permit().is_some() {
            tracing::error!(
                reason = waiting.reason,
                "the disk is full: the member waits, and continues when there is space"
            );
        }
        let waited = self
            .0
            .closed
            .wait_timeout_while(waiting, time, |waiting| !waiting.is_closed);
        let (waiting, _): (MutexGuard<'_, Waiting>, _) =
            waited.unwrap_or_else(PoisonError::into_inner);
        !waiting.is_closed
    }
}

/// Returns whether a write has failed because the disk, the quota or the maximum file size is exhausted.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

/// Time after which an access counts as hung.
const MAX_STALL: Duration = Duration::from_secs(15);
/// Time between two attempts to write.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two attempts to write a snapshot.
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_until_there_is_space() {
        let space = Space::default();
        let mut attempts = 0;
        let written = space.write(Path::new("log.redb"), || {
            attempts += 1;
            if attempts < 3 {
                return Err(io::Error::from(io::ErrorKind::StorageFull));
            }
            let blocked = space.blocked().unwrap();
            assert!(
                blocked.starts_with("log.redb cannot be written"),
                "{blocked}"
            );
            Ok(attempts)
        });
        assert_eq!(written.unwrap(), 3);
        assert_eq!(space.blocked(), None);
    }

    #[test]
    fn closing_ends_the_waiting() {
        let space = Space::default();
        let full = || Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull));
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| space.write(Path::new("log.redb"), full));
            while space.blocked().is_none() {
                std::thread::yield_now();
            }
            space.close();
            writer.join().unwrap().unwrap_err();
        });
    }
}
