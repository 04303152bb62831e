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

use super::{
    control::Control,
    unsent::{Data, Unsent, guarded},
};
use crate::{
    call::BoxFuture,
    platform::{Handle, lock},
    transport::{
        grpc::{
            config::SEND_BUFFER_BYTES,
            http2::{Head, ReceivedBody as _, RecvBody},
        },
        link::{Broken, CloseCode, RecvHalf, SendHalf, StreamCode},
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
            StreamCode::Unread => Reason::ENHANCE_YOUR_CALM,
            StreamCode::Done | StreamCode::Cancelled => Reason::CANCEL,
        });
    }

    /// Returns why the stream has failed.
    fn broken(&self, error: Option<&h2::Error>) -> Broken {
        let code = match error.and_then(h2::Error::reason) {
            Some(Reason::PROTOCOL_ERROR) => StreamCode::Protocol as u64,
            Some(Reason::ENHANCE_YOUR_CALM) => StreamCode::Unread as u64,
            _ => StreamCode::Cancelled as u64,
        };
        // A drain vouches only for the calls that the server has not ended itself.
        let is_reset = error.is_some_and(h2::Error::is_reset);
        let is_drain = |end: &Broken| matches!(end, Broken::Closed(code, _) if *code == CloseCode::Drained as u64);
        let end = self.control.end();
        end.filter(|end| !(is_reset && is_drain(end)))
            .unwrap_or(Broken::Stream(code))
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
        unsent: Unsent::on(&control.unsent_bytes),
        is_passed: false,
        has_written: false,
        has_ended: false,
    };
    (sending, Receiving { stream, input })
}

pub(crate) struct Sending<B: Data> {
    stream: Arc<Stream<B>>,
    unsent: Arc<Unsent>,
    /// Whether `h2` has the chunks of the current write.
    is_passed: bool,
    has_written: bool,
    pub(super) has_ended: bool,
}

/// Unsent bytes of a stream at which a write is always complete. The limit on calls bounds their sum.
const UNWATCHED_BYTES: usize = 16 * 1024;

/// The same for the first write, which can then leave together with the end. Later writes have [`SEND_BUFFER_BYTES`].
const FIRST_WRITE_BYTES: usize = 256 * 1024;

/// Unsent bytes of a connection above which all its streams have only [`UNWATCHED_BYTES`].
const CROWDED_BYTES: usize = 1024 * 1024;

impl<B: Data> Sending<B> {
    fn pass(&self, chunks: &[Bytes]) -> Result<(), h2::Error> {
        let Some((last, earlier)) = chunks.split_last() else {
            return Ok(());
        };
        let mut send = lock(&self.stream.send);
        for chunk in earlier {
            send.send_data(chunk.clone().into(), false)?;
        }
        let counted = self.unsent.count(chunks.iter().map(Bytes::len).sum());
        send.send_data(guarded(last.clone(), counted), false)
    }
}

impl<B: Data> SendHalf for Sending<B> {
    /// `h2` takes any amount of data at once. The write completes only when little of it is left, so that the link notices a peer that
    /// does not read. The link repeats a write with the same chunks until then.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        if !self.is_passed {
            self.pass(chunks).map_err(|_| self.stream.broken(None))?;
            self.is_passed = true;
        }
        ready!(self.unsent.poll_at_most(cx, |connection_bytes| {
            match (connection_bytes > CROWDED_BYTES, self.has_written) {
                (true, _) => UNWATCHED_BYTES,
                (false, true) => SEND_BUFFER_BYTES,
                (false, false) => FIRST_WRITE_BYTES,
            }
        }));
        (self.is_passed, self.has_written) = (false, true);
        mem::take(chunks).fill(Bytes::new());
        Poll::Ready(Ok(()))
    }

    /// `h2` lets the streams take turns.
    fn set_priority(&mut self, _: i32) {}

    fn finish(&mut self) {
        if !mem::replace(&mut self.has_ended, true) {
            let end = guarded(Bytes::new(), self.stream.sent.clone().drop_guard());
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
