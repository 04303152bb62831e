//! [`ReceiveBuffer`]: stores the received data of unread streams compactly.
//!
//! The flow-control windows of HTTP/2 count only the bytes of messages, but `h2` needs about 256
//! bytes for each buffered frame. To keep the memory proportional to the windows, the buffer takes
//! the frames out of `h2` early and joins small chunks. The peer's flow-control window stays closed
//! until the data is read. Every stream must be added before its owner waits for anything.
//!
//! On a server, the buffered data counts towards the memory of the caller. A stream for whose data there is no room fails.

use std::{
    collections::VecDeque,
    error::Error,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use bytes::{Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use h2::{RecvStream, client::ResponseFuture};

use super::traffic::{ClientSocket, Traffic, add};
use crate::{
    call::{Allowance, Charge},
    message::Status,
    platform::lock,
};

/// Number of received bytes after which the streams of the connection are buffered. A frame has at
/// least ten bytes, so about 26,000 frames can accumulate in between.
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
    traffic: Traffic,
    /// `None` on clients.
    memory: Option<Arc<Allowance>>,
    is_uncharged: AtomicBool,
    /// Task of the connection, while frames wait for a flush that was skipped.
    pub(super) unflushed: AtomicWaker,
    streams: Mutex<Vec<Weak<Mutex<BufferedStream>>>>,
    /// Locked before the responses in it, which are locked before `streams`.
    responses: Mutex<Vec<Weak<Mutex<Awaited>>>>,
}

impl ReceiveBuffer {
    /// Creates the buffer of a server's connection.
    pub(crate) fn of_server(memory: &Arc<Allowance>) -> Self {
        Self {
            memory: Some(Arc::clone(memory)),
            ..Self::default()
        }
    }

    /// Creates the buffer of a client's connection.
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
        lock(&self.responses).retain(|it| {
            it.upgrade()
                .is_some_and(|it| lock(&it).buffer(self).is_pending())
        });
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
        is_critical: bool,
    ) -> Arc<Mutex<BufferedStream>> {
        let buffered = Arc::new(Mutex::new(BufferedStream {
            stream,
            chunks,
            small: BytesMut::new(),
            reader,
            charge: self
                .memory
                .as_ref()
                .filter(|_| !self.is_uncharged.load(Ordering::Relaxed))
                .map(|memory| Charge::new(memory, is_critical)),
            refusal: None,
        }));
        register(&self.streams, &buffered);
        buffered
    }

    /// Waits for the head of a response. If the caller pauses meanwhile, the body is buffered.
    pub(crate) fn response(
        &self,
        response: ResponseFuture,
    ) -> impl Future<Output = Head> + Unpin + use<> {
        let awaited = Arc::new(Mutex::new(Awaited {
            response,
            caller: Waker::noop().clone(),
            head: None,
            has_arrived: false,
        }));
        register(&self.responses, &awaited);
        poll_fn(move |cx| {
            let mut awaited = lock(&awaited);
            if let Some(head) = awaited.head.take() {
                return Poll::Ready(head);
            }
            awaited.caller.clone_from(cx.waker());
            awaited.poll(Incoming::Direct)
        })
    }

    /// Leaves the memory of further streams to the protocol that runs on them.
    pub(crate) fn stop_charging(&self) {
        self.is_uncharged.store(true, Ordering::Relaxed);
    }

    /// Returns the number of unread bytes on all streams when they were last buffered.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Returns the counters of the connection's socket.
    pub(crate) const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub(super) fn arrived(&self, bytes: usize) {
        add(&self.arrived_bytes, bytes);
    }

    pub(super) fn is_due(&self) -> bool {
        self.arrived_bytes.load(Ordering::Relaxed) >= BUFFER_AFTER_BYTES
    }
}

/// Adds an item to a list, and removes dropped items before the list grows.
fn register<T>(list: &Mutex<Vec<Weak<T>>>, item: &Arc<T>) {
    let mut list = lock(list);
    if list.len() == list.capacity() {
        list.retain(|item| item.strong_count() > 0);
    }
    list.push(Arc::downgrade(item));
}

/// The receiving half of a stream.
#[derive(Debug)]
pub(crate) enum Incoming {
    /// Read directly from `h2`.
    Direct(RecvStream),
    /// Registered with the [`ReceiveBuffer`], because the reader waits for data or may pause.
    Buffered(Arc<Mutex<BufferedStream>>),
    /// Temporary value while the stream is moved into the buffer.
    Moving,
}

/// The head of a response with its unread body.
pub(crate) type Head = Result<http::Response<Incoming>, h2::Error>;

/// A response whose caller waits for the head.
#[derive(Debug)]
struct Awaited {
    response: ResponseFuture,
    caller: Waker,
    /// `h2` panics if `response` is polled after it has returned the head.
    has_arrived: bool,
    /// The head, if the buffer has taken it before the caller. `h2` has woken the caller then.
    head: Option<Head>,
}

impl Awaited {
    fn poll(&mut self, body: impl FnOnce(RecvStream) -> Incoming) -> Poll<Head> {
        let head =
            ready!(Pin::new(&mut self.response).poll(&mut Context::from_waker(&self.caller)));
        self.has_arrived = true;
        Poll::Ready(head.map(|head| head.map(body)))
    }

    fn buffer(&mut self, buffer: &ReceiveBuffer) -> Poll<()> {
        if !self.has_arrived {
            let body =
                |stream| Incoming::Buffered(buffer.add(stream, VecDeque::new(), None, false));
            self.head = Some(ready!(self.poll(body)));
        }
        Poll::Ready(())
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
    charge: Option<Charge>,
    /// Set when there was no room for the data. All data is discarded from then on.
    pub(super) refusal: Option<Status>,
}

/// Error of a body whose data was discarded, with the status of its call.
#[derive(Debug)]
pub(crate) struct Discarded(pub(crate) Status);

impl fmt::Display for Discarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for Discarded {}

impl BufferedStream {
    /// Returns the next buffered chunk.
    pub(crate) fn take(&mut self) -> Option<Bytes> {
        let joined = || (!self.small.is_empty()).then(|| self.small.split().freeze());
        let chunk = self.chunks.pop_front().or_else(joined)?;
        if let Some(charge) = &mut self.charge {
            charge.shrink_to(charge.bytes().saturating_sub(chunk.len()));
        }
        Some(chunk)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.small.is_empty() && self.refusal.is_none()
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
        let held_bytes = self.stream.flow_control().used_capacity();
        if let Some(charge) = &mut self.charge
            && let Err(refusal) = charge.set_unread(held_bytes)
        {
            (self.charge, self.refusal) = (None, Some(refusal));
            reader.wake_by_ref();
        }
        if self.refusal.is_some() {
            (self.chunks, self.small) = Default::default();
        }
        held_bytes
    }

    fn join(&mut self) {
        if !self.small.is_empty() {
            self.chunks.push_back(self.small.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_is_buffered_before_its_caller_takes_the_head() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (mut send, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::post("http://localhost/").body(()).unwrap();
        let buffer = ReceiveBuffer::default();
        let response = buffer.response(send.send_request(request, true).unwrap().0);

        let mut server = h2::server::handshake(far).await.unwrap();
        let (_, mut respond) = server.accept().await.unwrap().unwrap();
        let mut body = respond
            .send_response(http::Response::new(()), false)
            .unwrap();
        for chunk in ["a", "b", "c"] {
            body.send_data(chunk.into(), false).unwrap();
        }
        // Paused time advances when both sides are idle.
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), server.accept()).await;
        buffer.arrived(BUFFER_AFTER_BYTES);
        buffer.buffer_pending();
        let Incoming::Buffered(stream) = response.await.unwrap().into_body() else {
            panic!("the frames have stayed in h2");
        };
        assert_eq!(lock(&stream).take().unwrap(), "abc");
    }
}
