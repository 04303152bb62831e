//! [`ReceiveBuffer`]: stores the received data of unread streams compactly.
//!
//! The flow-control windows of HTTP/2 count only the bytes of messages, but each buffered frame also needs memory for itself. Therefore
//! `h2` closes a connection on which too many small frames are buffered, about 500,000. Some streams of small messages with paused readers
//! are enough to reach this limit. Neither side has done anything wrong, but all other calls on the connection would be lost. To prevent
//! this, the buffer takes the frames out of `h2` early and joins small chunks. The peer's flow-control window stays closed until the data
//! is read.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use bytes::{Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use h2::RecvStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::traffic::{ClientSocket, Meter, Traffic, lock};

/// Number of received bytes after which the streams of the connection are buffered. A frame has at least ten bytes, so fewer than half of
/// the frames that `h2` allows can accumulate in between.
const BUFFER_AFTER_BYTES: usize = 256 * 1024;

/// Size from which on chunks are stored separately. Smaller chunks are joined into chunks of less than twice this size.
const MIN_CHUNK_BYTES: usize = 4 * 1024;

/// Received data of the streams of a connection whose readers may pause.
#[derive(Debug, Default)]
pub(crate) struct ReceiveBuffer {
    /// Bytes received since the streams were last buffered.
    arrived_bytes: AtomicUsize,
    /// Unread bytes on all streams when they were last buffered.
    held_bytes: AtomicUsize,
    /// Whether the windows of the streams were ever reduced.
    were_lowered: AtomicBool,
    traffic: Traffic,
    /// Task of the connection, while frames wait for a flush that was skipped.
    pub(super) unflushed: AtomicWaker,
    streams: Mutex<Vec<Weak<Mutex<BufferedStream>>>>,
}

impl ReceiveBuffer {
    /// Creates the buffer of a client's connection. Servers use the default.
    pub(crate) fn of_client(socket: ClientSocket) -> Self {
        Self {
            traffic: Traffic::of_client(socket),
            ..Self::default()
        }
    }

    /// Takes the received data out of `h2` if enough bytes have arrived. The connection's task calls this method after each poll of `h2`.
    pub(crate) fn buffer_pending(&self) {
        self.traffic.polled();
        self.unflushed.wake();
        if !self.is_due() {
            return;
        }
        self.arrived_bytes.store(0, Ordering::Relaxed);
        let mut held_bytes = 0;
        lock(&self.streams).retain(|stream| match stream.upgrade() {
            Some(stream) => {
                held_bytes += lock(&stream).buffer_pending();
                true
            }
            None => false,
        });
        self.held_bytes.store(held_bytes, Ordering::Relaxed);
    }

    /// Adds a stream whose reader may pause, with the `chunks` that were already taken out of it. `reader` is the waker of a reader that already waits.
    pub(crate) fn add(
        &self,
        stream: RecvStream,
        chunks: VecDeque<Bytes>,
        reader: Option<Waker>,
    ) -> Arc<Mutex<BufferedStream>> {
        let buffered = Arc::new(Mutex::new(BufferedStream {
            stream,
            chunks,
            small: BytesMut::new(),
            reader,
        }));
        let mut streams = lock(&self.streams);
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(&buffered));
        drop(streams);
        // Must follow the push. `set_lowered` sets the flag before `reopen` locks the list of streams. So if `reopen` has missed this
        // stream, its lock of the list came first, and the flag is visible here.
        if self.were_lowered.load(Ordering::Relaxed) {
            lock(&buffered).reopen();
        }
        buffered
    }

    /// Records that the windows of the streams are being reduced.
    pub(crate) fn set_lowered(&self) {
        self.were_lowered.store(true, Ordering::Relaxed);
    }

    /// Makes `h2` check all streams for a window that is closed although the data was read. The module [`windows`](super::windows)
    /// describes how this happens.
    pub(crate) fn reopen(&self) {
        for stream in lock(&self.streams).iter().filter_map(Weak::upgrade) {
            lock(&stream).reopen();
        }
    }

    /// Returns the number of unread bytes on all streams when they were last buffered.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Returns the counters of the connection's socket.
    pub(crate) const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    fn is_due(&self) -> bool {
        self.arrived_bytes.load(Ordering::Relaxed) >= BUFFER_AFTER_BYTES
    }
}

/// A stream with the data that was taken out of `h2` before its reader asked for it.
#[derive(Debug)]
pub(crate) struct BufferedStream {
    pub(crate) stream: RecvStream,
    chunks: VecDeque<Bytes>,
    /// Joined small chunks that follow the last element of `chunks`.
    small: BytesMut,
    /// Waker of the task that waits for data.
    reader: Option<Waker>,
}

impl BufferedStream {
    /// Returns the next buffered chunk.
    pub(crate) fn take(&mut self) -> Option<Bytes> {
        let joined = || (!self.small.is_empty()).then(|| self.small.split().freeze());
        self.chunks.pop_front().or_else(joined)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.small.is_empty()
    }

    /// Stores the waker of the reader. Buffering polls the stream with this waker, so that the reader is still woken.
    pub(crate) fn set_reader(&mut self, reader: &Waker) {
        match &mut self.reader {
            Some(before) => before.clone_from(reader),
            None => self.reader = Some(reader.clone()),
        }
    }

    /// Takes all received data out of `h2`, and returns the number of unread bytes on the stream. The reader receives errors and the end of
    /// the stream from `h2` itself.
    fn buffer_pending(&mut self) -> usize {
        let reader = self
            .reader
            .as_ref()
            .unwrap_or_else(|| Waker::noop())
            .clone();
        let mut cx = Context::from_waker(&reader);
        while let Poll::Ready(Some(Ok(chunk))) = self.stream.poll_data(&mut cx) {
            if chunk.len() >= MIN_CHUNK_BYTES {
                self.join();
                self.chunks.push_back(chunk);
                continue;
            }
            self.small.extend_from_slice(&chunk);
            if self.small.len() >= MIN_CHUNK_BYTES {
                self.join();
            }
        }
        self.stream.flow_control().used_capacity()
    }

    /// Makes `h2` check whether a WINDOW_UPDATE is due.
    fn reopen(&mut self) {
        // Fails only if the stream has ended.
        let _ = self.stream.flow_control().release_capacity(0);
    }

    fn join(&mut self) {
        if !self.small.is_empty() {
            self.chunks.push_back(self.small.split().freeze());
        }
    }
}

/// A socket that measures its traffic. It stops reading while the streams must be buffered, or while `h2` might queue too much.
#[derive(Debug)]
pub(crate) struct Metered<I> {
    io: I,
    receive_buffer: Arc<ReceiveBuffer>,
    meter: Meter,
}

impl<I> Metered<I> {
    pub(crate) fn new(io: I, receive_buffer: &Arc<ReceiveBuffer>) -> Self {
        Self {
            io,
            receive_buffer: Arc::clone(receive_buffer),
            meter: Meter::default(),
        }
    }

    fn wrote(
        &mut self,
        cx: &Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.meter.wrote(&self.receive_buffer.traffic, cx, &written);
        written
    }
}

impl<I: AsyncWrite + Unpin> Metered<I> {
    /// Writes the frame that must precede those of `h2`, if there is one.
    fn poll_send_next(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            io,
            receive_buffer,
            meter,
        } = self;
        let traffic = &receive_buffer.traffic;
        traffic.poll_send_next(|bytes| {
            let written = Pin::new(&mut *io).poll_write(cx, bytes);
            meter.wrote(traffic, cx, &written);
            written
        })
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Metered<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            io,
            receive_buffer,
            meter,
        } = self.get_mut();
        if receive_buffer.is_due() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !meter.may_read(&receive_buffer.traffic, cx) {
            return Poll::Pending;
        }
        let before = out.filled().len();
        let polled = Pin::new(io).poll_read(cx, out);
        let received = &out.filled()[before..];
        if !received.is_empty() {
            // Only this task writes the counter, and a separate load and store is cheaper than an atomic addition.
            let arrived_bytes =
                receive_buffer.arrived_bytes.load(Ordering::Relaxed) + received.len();
            receive_buffer
                .arrived_bytes
                .store(arrived_bytes, Ordering::Relaxed);
            meter.read(&receive_buffer.traffic, received);
        } else if polled.is_ready() && out.remaining() > 0 {
            meter.end();
        }
        polled
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Metered<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.meter.discards(&self.receive_buffer.traffic) {
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_send_next(cx))?;
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.wrote(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.meter.discards(&self.receive_buffer.traffic) {
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        ready!(self.poll_send_next(cx))?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.wrote(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        // Flushing can write data, since TLS encrypts data first and writes it later.
        self.wrote(cx, flushed.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
