//! Converts streams of bytes from and to [`AsyncRead`].

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::io::{AsyncBufRead, AsyncRead};
use tokio_util::io::{ReaderStream, StreamReader};

use super::Streaming;
use crate::{call::failure::CallError, message::Status};

impl<T: From<Bytes> + Into<Bytes> + Send + 'static, E: CallError> Streaming<T, E> {
    /// Creates a stream of `Bytes` or `Vec<u8>` that reads `reader` in parts of up to 256 KiB. An
    /// error of the reader ends the stream with that error.
    pub fn from_reader(reader: impl AsyncRead + Send + 'static) -> Self {
        let parts = ReaderStream::with_capacity(reader, PART_BYTES);
        Self::new(parts.map_ok(T::from).map_err(|it| Status::from(it).into()))
    }

    /// Returns a reader of the bytes of all items.
    ///
    /// The reader reaches its end only if the stream is complete. Otherwise all further reads fail
    /// with an `io::Error`, which `?` converts back to the [`Status`].
    pub fn into_reader(mut self) -> impl AsyncBufRead + Send + Sync + Unpin {
        let mut failed: Option<Status> = None;
        let parts = stream::poll_fn(move |cx| match failed.clone() {
            Some(status) => Some(Err(status)).into(),
            None => self
                .poll_next_unpin(cx)
                .map_err(|error| failed.insert(error.into()).clone()),
        });
        StreamReader::new(
            parts
                .map_ok(Into::<Bytes>::into)
                .map_err(io::Error::other)
                .fuse(),
        )
    }
}

const PART_BYTES: usize = 256 * 1024;
