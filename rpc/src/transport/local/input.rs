//! [`Input`]: the standard input of a child, and what its threads must know of it while the runtime is blocked.
//!
//! On Windows, a parent reads the output of its child in the same way.

use std::{
    fs::File,
    io::{self, ErrorKind, Read as _},
};

use bytes::Bytes;
use futures_util::stream::poll_fn;
use tokio::{io::AsyncRead, sync::mpsc};
use tokio_util::io::StreamReader;

pub(super) struct Input {
    pub(super) reader: Box<dyn AsyncRead + Send + Unpin>,
    /// Returns whether the runtime has left input unread.
    pub(super) has_unread: Box<dyn Fn() -> bool + Send>,
    /// Blocks until the parent has closed the input, also while a handler blocks the runtime.
    pub(super) until_end: Box<dyn FnOnce() + Send>,
}

impl Input {
    /// Reads any kind of file on a thread. The shutdown of a runtime would wait for a read of `tokio::io::stdin`, and so for the client.
    pub(super) fn forwarded(input: File) -> Self {
        let (sender, mut chunks) = mpsc::channel(MAX_CHUNKS);
        let unread = sender.downgrade();
        Self {
            reader: Box::new(StreamReader::new(poll_fn(move |cx| chunks.poll_recv(cx)))),
            has_unread: Box::new(move || {
                let sender = unread.upgrade();
                sender.is_some_and(|sender| sender.capacity() < MAX_CHUNKS)
            }),
            until_end: Box::new(|| forward(input, sender)),
        }
    }
}

/// Reads the input to its end, also after the server has stopped.
fn forward(mut input: File, chunks: mpsc::Sender<io::Result<Bytes>>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return,
            Ok(bytes) => drop(chunks.blocking_send(Ok(Bytes::copy_from_slice(&buffer[..bytes])))),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return drop(chunks.blocking_send(Err(error))),
        }
    }
}

/// Number of reads ahead of the server. They find the end of the input while a handler blocks the runtime.
const MAX_CHUNKS: usize = 1024;

/// Capacity of a pipe on Linux.
const CHUNK_BYTES: usize = 64 * 1024;
