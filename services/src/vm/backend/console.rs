//! [`Console`]: keeps the latest output of a guest for any number of readers, and forwards their input.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Mutex, MutexGuard},
};

use blixard_rpc::{Result, Status};
use bytes::Bytes;
use tokio::sync::{mpsc, watch};

/// Number of bytes of the latest output that a console keeps.
pub(crate) const CONSOLE_KEPT_BYTES: usize = 64 * 1024;

/// Whether a console has seen all output of its guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// The console has seen all output since the guest started.
    FromStart,
    /// The console was connected later, so earlier output may be missing.
    Later,
}

/// Console of a guest.
pub struct Console {
    heard: Heard,
    /// Number of bytes that were written before the console was connected.
    begins: u64,
    buffer: Mutex<Buffer>,
    /// Total number of bytes written. A change wakes the readers.
    written: watch::Sender<u64>,
    typed: mpsc::Sender<Bytes>,
}

#[derive(Default)]
struct Buffer {
    bytes: VecDeque<u8>,
    /// Number of bytes that were written before `bytes` and are no longer kept.
    before: u64,
    closed: bool,
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console")
            .field("written", &*self.written.borrow())
            .finish_non_exhaustive()
    }
}

impl Console {
    /// Creates a console, and the receiver of the input that is typed.
    #[must_use]
    pub fn new(heard: Heard) -> (Self, mpsc::Receiver<Bytes>) {
        let (typed, receiver) = mpsc::channel(TYPED_QUEUED);
        let console = Self {
            heard,
            begins: 0,
            buffer: Mutex::default(),
            written: watch::Sender::new(0),
            typed,
        };
        (console, receiver)
    }

    /// Creates a console that is connected to a running guest. `said` is earlier output, which can be read.
    #[must_use]
    pub fn after(said: &[u8]) -> (Self, mpsc::Receiver<Bytes>) {
        let (mut console, receiver) = Self::new(Heard::Later);
        console.write(said);
        console.begins = console.written();
        (console, receiver)
    }

    /// Appends output of the guest.
    pub fn write(&self, bytes: &[u8]) {
        {
            let mut buffer = self.lock();
            buffer.bytes.extend(bytes);
            let excess = buffer.bytes.len().saturating_sub(CONSOLE_KEPT_BYTES);
            buffer.bytes.drain(..excess);
            buffer.before += excess as u64;
        }
        self.written
            .send_modify(|written| *written += bytes.len() as u64);
    }

    /// Closes the console. Readers end after they have read the remaining output.
    pub fn close(&self) {
        self.lock().closed = true;
        self.written.send_modify(|_| {});
    }

    /// Returns whether the console is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Sends input to the guest.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the console is closed.
    pub async fn send(&self, typed: Bytes) -> Result<()> {
        let sent = self.typed.send(typed).await;
        sent.map_err(|_| Status::unavailable("the console is closed: its machine has ended"))
    }

    /// Returns whether the console has seen all output of its guest.
    #[must_use]
    pub const fn heard(&self) -> Heard {
        self.heard
    }

    /// Returns the number of bytes that were written before the console was connected. The age of these bytes is unknown.
    #[must_use]
    pub const fn begins(&self) -> u64 {
        self.begins
    }

    /// Returns the total number of bytes written.
    #[must_use]
    pub fn written(&self) -> u64 {
        *self.written.borrow()
    }

    /// Returns up to `limit` bytes of output, starting at byte `from`, and the number of bytes after `from` that are no longer kept. Waits
    /// until there is output. Returns `None` if the console is closed and all output was read.
    pub async fn read(&self, from: u64, limit: usize) -> Option<(Bytes, u64)> {
        let mut written = self.written.subscribe();
        loop {
            written.borrow_and_update();
            {
                let buffer = self.lock();
                let lost = buffer.before.saturating_sub(from);
                let skip = from.saturating_sub(buffer.before);
                let skip = usize::try_from(skip).unwrap_or(usize::MAX);
                if skip < buffer.bytes.len() {
                    let bytes = buffer.bytes.iter().skip(skip).take(limit).copied();
                    return Some((bytes.collect(), lost));
                }
                if buffer.closed {
                    return None;
                }
            }
            written.changed().await.ok()?;
        }
    }

    /// Waits until `pattern` appears in the output after byte `from`. Returns `false` if the console is closed before that.
    pub async fn appears(&self, pattern: &[u8], from: u64) -> bool {
        let mut written = self.written.subscribe();
        let mut from = from;
        loop {
            written.borrow_and_update();
            {
                let buffer = self.lock();
                let skip = from.saturating_sub(buffer.before);
                let skip = usize::try_from(skip).unwrap_or(usize::MAX);
                let skip = skip.min(buffer.bytes.len());
                let bytes: Vec<u8> = buffer.bytes.range(skip..).copied().collect();
                if pattern.is_empty() || bytes.windows(pattern.len()).any(|part| part == pattern) {
                    return true;
                }
                if buffer.closed {
                    return false;
                }
                // Everything was searched, except for a possible beginning of the pattern at the end.
                let end = buffer.before + buffer.bytes.len() as u64;
                from = from.max(end.saturating_sub(pattern.len() as u64 - 1));
            }
            if written.changed().await.is_err() {
                return false;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().expect("no holder panics")
    }
}

/// Maximum number of input messages that wait for a guest that does not read.
const TYPED_QUEUED: usize = 16;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// The pattern may arrive in pieces, and after more output than the console keeps.
    #[tokio::test]
    async fn a_pattern_is_found_across_writes() {
        let (console, _typed) = Console::new(Heard::FromStart);
        let noise = vec![b'.'; CONSOLE_KEPT_BYTES - 3];
        {
            let mut found = Box::pin(console.appears(b"login:", 0));
            for said in [b"login".as_slice(), &noise, &noise, b"lo", b"gi", b"n"] {
                console.write(said);
                assert_eq!(found.as_mut().now_or_never(), None);
            }
            console.write(b":");
            assert_eq!(found.now_or_never(), Some(true));
        }
        // Output before `from` is ignored.
        let from = console.written();
        let mut found = Box::pin(console.appears(b"login:", from));
        assert_eq!(found.as_mut().now_or_never(), None);
        console.write(b"ogin:");
        assert_eq!(found.as_mut().now_or_never(), None);
        console.close();
        assert_eq!(found.now_or_never(), Some(false));
    }
}
