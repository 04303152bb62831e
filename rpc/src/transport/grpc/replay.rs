//! Feeds the data of a simulated gRPC peer to the code that reads it, for the fuzz targets. The module exists only with the feature
//! `fuzzing`.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as HttpBody, Frame};
use tokio::io::{AsyncRead, ReadBuf};

use super::{
    config::{GrpcConfig, MAX_UNREAD_BYTES},
    protocol::{Inbound, Requests, encoding::Encoding, headers, status, timeout},
    server::{MessageOptions, ServerState, serve_http2},
};
use crate::{
    call::{Method, Peer},
    message::{Metadata, Result, Status},
    platform::block_on,
    server::Router,
};

/// Reads the requests of a call whose body consists of the given chunks. Returns the requests and the result of the call. If `together` is
/// `true`, requests that are ready are read in batches.
///
/// # Panics
/// Panics if the reader waits although all data has arrived, which is a bug in the reader.
pub fn requests(
    chunks: Vec<Bytes>,
    encoding: Option<Encoding>,
    limit_bytes: usize,
    together: bool,
) -> (Vec<Bytes>, Result<()>) {
    let method = Method::Path("/fuzz.v1.Fuzz/Call".into());
    let inbound = Inbound::new(Chunks(chunks.into()), method, encoding, limit_bytes);
    let mut requests = crate::call::Body::stream(Requests(inbound));
    let mut cx = Context::from_waker(Waker::noop());
    let mut messages = Vec::new();
    loop {
        let polled = if together {
            let batch = requests.poll_batch(&mut cx);
            batch.map_ok(|batch| messages.extend(batch))
        } else {
            let message = requests.poll_next(&mut cx);
            message.map_ok(|message| messages.push(message))
        };
        match polled {
            Poll::Ready(Some(Ok(()))) => {}
            Poll::Ready(Some(Err(status))) => return (messages, Err(status)),
            Poll::Ready(None) => return (messages, Ok(())),
            Poll::Pending => unreachable!("all bytes are there"),
        }
    }
}

/// A block of headers or trailers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Block(HeaderMap);

impl Block {
    /// Creates a block. Names and values that HTTP does not allow are skipped.
    #[must_use]
    pub fn new(headers: &[(&[u8], &[u8])]) -> Self {
        let allowed = headers.iter().filter_map(|(name, value)| {
            Some((
                HeaderName::from_bytes(name).ok()?,
                HeaderValue::from_bytes(value).ok()?,
            ))
        });
        Self(allowed.collect())
    }

    /// Reads the metadata. Returns `None` if it is malformed.
    #[must_use]
    pub fn metadata(&self) -> Option<Metadata> {
        headers::read(&self.0).ok()
    }

    /// Creates a block with the given metadata.
    #[must_use]
    pub fn of_metadata(metadata: &Metadata) -> Self {
        let mut block = Self::default();
        headers::write(metadata, &mut block.0);
        block
    }

    /// Reads the status, if there is one.
    #[must_use]
    pub fn status(&self) -> Option<Result<Metadata>> {
        status::read(&self.0)
    }

    /// Creates trailers with the given status.
    #[must_use]
    pub fn of_status(status: &Status) -> Self {
        let mut block = Self::default();
        status::write(status, &mut block.0);
        block
    }
}

/// Parses the value of a `grpc-timeout` header. Returns the timeout, and the value that a client would send for it.
#[must_use]
pub fn read_timeout(value: &[u8]) -> Option<(Duration, Option<HeaderValue>)> {
    let timeout = timeout::parse(value).ok()?;
    Some((timeout, timeout::format(timeout)))
}

/// Serves a connection that receives the given chunks and then ends. Returns the data that the server has sent.
///
/// Messages may have at most `max_message_bytes` bytes, and all requests together four times as many.
#[must_use]
pub fn serve(router: Router, chunks: Vec<Bytes>, max_message_bytes: usize) -> Vec<u8> {
    let config = GrpcConfig {
        keep_alive: None,
        ..GrpcConfig::default()
    };
    let all = Encoding::ALL.to_vec();
    let options = MessageOptions::new(all.clone(), all, Some(max_message_bytes));
    let router = router.max_inbound_bytes(4 * max_message_bytes);
    let shared = Arc::new(ServerState::new(router, options, config, MAX_UNREAD_BYTES));
    let mut sent = Vec::new();
    let wire = Wire {
        chunks: chunks.into(),
        waits: true,
        turns_left: TURNS_AT_THE_END,
    };
    block_on(async {
        let peer = Peer::Address(SocketAddr::from(([127, 0, 0, 1], 1)));
        // A failed handshake shows in the bytes that were sent.
        let _ = serve_http2(
            &shared,
            tokio::io::join(wire, &mut sent),
            shared.router.caller(&shared.admission, peer),
            (crate::call::HttpCaller::default(), None),
        )
        .await;
    });
    sent
}

/// Number of times that other tasks are polled before the end of the connection is reported.
const TURNS_AT_THE_END: usize = 16;

/// A body whose data is available immediately.
struct Chunks(VecDeque<Bytes>);

impl HttpBody for Chunks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(self.0.pop_front().map(Frame::data).map(Ok))
    }
}

/// A connection that receives a chunk in every second poll.
struct Wire {
    chunks: VecDeque<Bytes>,
    waits: bool,
    turns_left: usize,
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.waits = !self.waits;
        if self.chunks.is_empty() && self.turns_left > 0 {
            self.turns_left -= 1;
            self.waits = true;
        }
        if self.waits {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Some(mut chunk) = self.chunks.pop_front() else {
            return Poll::Ready(Ok(()));
        };
        out.put_slice(&chunk.split_to(chunk.len().min(out.remaining())));
        if !chunk.is_empty() {
            self.chunks.push_front(chunk);
        }
        Poll::Ready(Ok(()))
    }
}
