//! [`Sending`] and [`Receiving`]: the halves of a stream of the link, on one stream of HTTP/2.
//!
//! QUIC can end each direction early, while HTTP/2 resets both at once. That suffices, because a call is over when its response is
//! reset or stopped. A client resets only its requests with trailers, and a server stops reading them by opening no further window.

use std::{
    future::poll_fn,
    mem,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, SendStream};
use http::HeaderMap;
use http_body::Body as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::control::{Control, Data, watched};
use crate::{
    dispatch::BoxFuture,
    link::{Broken, RecvHalf, SendHalf, StreamCode},
    platform::{Handle, lock},
    transport::grpc::{
        config::{SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES},
        http2::{Head, ReceivedBody as _, RecvBody},
    },
};

pub(super) type Halves<B> = (Sending<B>, Receiving<B>);

/// What the halves share.
struct Stream<B: Data> {
    send: Mutex<SendStream<B>>,
    control: Arc<Control<B>>,
    /// Cancelled when the end of the sending half was written.
    sent: CancellationToken,
    /// On a client: the place among the streams that the server allows, and the runtime of the connection.
    client: Option<(OwnedSemaphorePermit, Handle)>,
}

impl<B: Data> Stream<B> {
    fn reset(&self, code: StreamCode) {
        lock(&self.send).send_reset(match code {
            StreamCode::Protocol => Reason::PROTOCOL_ERROR,
            StreamCode::Done | StreamCode::Cancelled => Reason::CANCEL,
        });
    }

    /// Returns why the stream has failed.
    fn broken(&self, error: Option<&h2::Error>) -> Broken {
        let code = match error.and_then(h2::Error::reason) {
            Some(Reason::PROTOCOL_ERROR) => StreamCode::Protocol,
            _ => StreamCode::Cancelled,
        };
        self.control.end().unwrap_or(Broken::Stream(code as u64))
    }
}

impl<B: Data> Drop for Stream<B> {
    fn drop(&mut self) {
        // `h2` would first send the rest of the requests. It ignores the call if the stream is complete.
        if self.client.is_some() {
            self.reset(StreamCode::Cancelled);
        }
    }
}

/// Returns the halves of a stream. A client passes its place, and waits for the head of the response.
pub(super) fn halves<B: Data>(
    control: &Arc<Control<B>>,
    send: SendStream<B>,
    input: Input,
    client: Option<(OwnedSemaphorePermit, Handle)>,
) -> Halves<B> {
    let stream = Arc::new(Stream {
        send: Mutex::new(send),
        control: Arc::clone(control),
        sent: CancellationToken::new(),
        client,
    });
    let sending = Sending {
        stream: Arc::clone(&stream),
        unreserved_bytes: UNRESERVED_BYTES,
        has_ended: false,
    };
    (sending, Receiving { stream, input })
}

pub(crate) struct Sending<B: Data> {
    stream: Arc<Stream<B>>,
    unreserved_bytes: usize,
    pub(super) has_ended: bool,
}

/// Bytes at the start of a stream that need not wait for room, because its first window has room for them.
const UNRESERVED_BYTES: usize = STREAM_WINDOW_BYTES as usize / 2;

impl<B: Data> Sending<B> {
    /// Passes data to `h2`, which takes any amount. The last chunk always waits for room, so that the writer notices a peer that does not read.
    fn poll_pass(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Option<h2::Error>>> {
        let (bytes, mut count) = (chunks.iter().map(Bytes::len).sum(), chunks.len());
        let mut send = lock(&self.stream.send);
        let is_full = self.stream.control.receive_buffer.traffic().is_full();
        if bytes > self.unreserved_bytes || is_full {
            send.reserve_capacity(SEND_BUFFER_BYTES.min(bytes).max(1));
            while send.capacity() == 0 {
                ready!(send.poll_capacity(cx)).ok_or(None)??;
            }
            let room_bytes = send.capacity();
            if bytes > room_bytes {
                count -= 1;
                if let [last] = chunks {
                    send.send_data(last.split_to(room_bytes).into(), false)?;
                }
            }
        }
        self.unreserved_bytes = self.unreserved_bytes.saturating_sub(bytes);
        let (passed, rest) = mem::take(chunks).split_at_mut(count);
        *chunks = rest;
        for chunk in passed.iter_mut().filter(|chunk| !chunk.is_empty()) {
            send.send_data(mem::take(chunk).into(), false)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<B: Data> SendHalf for Sending<B> {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        let passed = self.poll_pass(cx, chunks);
        passed.map_err(|error| self.stream.broken(error.as_ref()))
    }

    /// `h2` lets the streams take turns.
    fn set_priority(&mut self, _: i32) {}

    fn finish(&mut self) {
        if !mem::replace(&mut self.has_ended, true) {
            let end = watched(Vec::new(), &self.stream.sent);
            let _ = lock(&self.stream.send).send_data(end, true);
        }
    }

    fn reset(&mut self, code: StreamCode) {
        let had_ended = mem::replace(&mut self.has_ended, true);
        if self.stream.client.is_none() {
            self.stream.reset(code);
        } else if !had_ended {
            let _ = lock(&self.stream.send).send_trailers(HeaderMap::new());
        }
    }

    /// Data counts as acknowledged when it was written: whatever this side sends later arrives after it.
    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        let stream = Arc::clone(&self.stream);
        async move {
            tokio::select! {
                biased;
                () = stream.sent.cancelled() => {}
                _ = poll_fn(|cx| lock(&stream.send).poll_reset(cx)) => {}
            }
        }
    }
}

impl<B: Data> Drop for Sending<B> {
    fn drop(&mut self) {
        self.finish();
    }
}

pub(crate) struct Receiving<B: Data> {
    stream: Arc<Stream<B>>,
    input: Input,
}

pub(super) enum Input {
    /// The server has not accepted the stream yet.
    Head(BoxFuture<'static, Head>),
    Body(RecvBody),
    Stopped,
}

impl<B: Data> Receiving<B> {
    /// Waits until the server has accepted the stream.
    pub(super) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        if let Input::Head(head) = &mut self.input {
            let head = ready!(head.as_mut().poll(cx));
            self.input = Input::Stopped;
            let head = head.map_err(|error| self.stream.broken(Some(&error)))?;
            let mut body =
                RecvBody::response(head.into_body(), &self.stream.control.receive_buffer);
            body.may_stall();
            self.input = Input::Body(body);
        }
        Poll::Ready(Ok(()))
    }

    /// Stops reading. Returns whether the stream may be reset now.
    ///
    /// A server closes the connection of a client that resets thousands of streams before it has accepted them. So a cancelled call
    /// keeps its stream until the head arrives, and further calls wait for the places of a server that is blocked.
    fn release(&mut self) -> bool {
        let input = mem::replace(&mut self.input, Input::Stopped);
        let (Input::Head(head), Some((_, runtime))) = (input, &self.stream.client) else {
            return true;
        };
        let stream = Arc::clone(&self.stream);
        runtime.spawn(async move {
            let _head = head.await;
            stream.reset(StreamCode::Cancelled);
        });
        false
    }
}

impl<B: Data> RecvHalf for Receiving<B> {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>> {
        ready!(self.poll_head(cx))?;
        let Input::Body(body) = &mut self.input else {
            return Poll::Ready(Err(self.stream.broken(None)));
        };
        // One chunk at a time: it is as large as a write of the peer, and an error must not hide the data before it.
        let error = loop {
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                None => return Poll::Ready(Ok(0)),
                Some(Err(error)) => break Some(error),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => {
                        chunks[0] = data;
                        return Poll::Ready(Ok(1));
                    }
                    Err(_trailers) => break None,
                },
            }
        };
        self.input = Input::Stopped;
        let error = error.as_ref().and_then(|error| error.downcast_ref());
        Poll::Ready(Err(self.stream.broken(error)))
    }

    fn stop(&mut self, code: StreamCode) {
        if self.release() && self.stream.client.is_some() && code != StreamCode::Done {
            self.stream.reset(code);
        }
    }
}

impl<B: Data> Drop for Receiving<B> {
    fn drop(&mut self) {
        self.release();
    }
}
