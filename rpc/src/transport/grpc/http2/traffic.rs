//! [`Traffic`]: counters of a connection's socket. [`Meter`] updates them, and decides when reading must pause.

use std::{
    collections::HashSet,
    error::Error as StdError,
    fmt, io,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use h2::Reason;

use super::flood::FloodGuard;
use crate::{
    platform::lock,
    server::peers,
    transport::stream::{FrameScanner, GoAway, Seen},
};

/// Maximum number of streams whose frames are read while the peer does not read. For each of these streams, `h2` may have queued a
/// RST_STREAM, without a limit of its own (RUSTSEC-2024-0003). Above this number, reading pauses until the peer reads.
///
/// Well-behaved peers stay far below the limit: they send only on open streams, and open no further streams while they do not read.
pub(crate) const MAX_UNSENT_RESETS: usize = 16 * 1024;

/// Maximum number of bytes that are read while the server has requests to accept. `h2` stores all these requests. Without the limit, a peer
/// could send any number of requests that are reset immediately.
pub(crate) const MAX_UNACCEPTED_BYTES: usize = 512 * 1024;

/// Counters of a connection's socket. The connection's task writes them. The calls and the keep-alive monitor of the connection read them.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Reason why this side gives up. The socket then fails with it, and `h2` passes it to all calls.
    pub(crate) lost: std::sync::OnceLock<String>,
    /// Type of the client's socket; `None` on a server.
    client: Option<ClientSocket>,
    /// Received bytes, including HTTP/2 frame headers. The counter wraps around.
    received_bytes: AtomicUsize,
    /// Bytes that the socket has accepted. The counter wraps around.
    written_bytes: AtomicUsize,
    /// Bytes that the socket has accepted after it was full. The counter wraps around.
    drained_bytes: AtomicUsize,
    /// Received DATA and HEADERS frames. The counter wraps around.
    messages: AtomicUsize,
    /// Highest stream with a received DATA or HEADERS frame.
    newest_stream: AtomicU32,
    /// Whether the socket was full at the last write.
    is_full: AtomicBool,
    /// Whether `h2` may have queued frames because the socket was full.
    is_behind: AtomicBool,
    /// Bytes received since the server last had no request to accept.
    unaccepted_bytes: AtomicUsize,
    /// Whether a request was accepted since the last poll of `h2`.
    has_accepted: AtomicBool,
    /// Bytes by which readers have extended the windows of their streams.
    read_bytes: AtomicU64,
    is_flood: AtomicBool,
    go_away: Mutex<Option<GoAway>>,
    header_limit: Mutex<Option<u32>>,
    round_trip: Mutex<Option<Duration>>,
    /// Data that must be sent before the next frame of `h2`.
    next: Mutex<Bytes>,
    has_next: AtomicBool,
}

/// Type of a client's socket. It determines whether a request may have reached the server after a failed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientSocket {
    /// A failed write has sent nothing.
    Plain,
    /// A failed write may have sent a part of the data.
    Tls,
}

/// Adds to a counter that only one task writes. A separate load and store is cheaper than an atomic addition.
pub(super) fn add(counter: &AtomicUsize, count: usize) {
    counter.store(counter.load(Relaxed).wrapping_add(count), Relaxed);
}

impl Traffic {
    pub(crate) fn of_client(socket: ClientSocket) -> Self {
        Self {
            client: Some(socket),
            ..Self::default()
        }
    }

    /// Returns a number that changes with every sign of life from the peer: when bytes arrive, or when there is room in a socket that was
    /// full. Other writes prove nothing, because the socket accepts them without the peer.
    pub(crate) fn signs_of_life(&self) -> usize {
        let received = self.received_bytes.load(Relaxed);
        received.wrapping_add(self.drained_bytes.load(Relaxed))
    }

    /// Returns a number that changes whenever bytes may have been sent.
    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes.load(Relaxed)
    }

    /// Returns whether the server cannot have seen a request that failed with `error`. `written_before` is the value of
    /// [`written_bytes`](Self::written_bytes) before the request was passed to `h2`.
    ///
    /// This is certain if the connection was lost and nothing was written in between. Relaxed ordering is sufficient, because the
    /// connection's task takes the request from `h2` and stores the error there under the same mutex. Nothing is written after the error
    /// either: `h2` then flushes its buffer only if the server has closed the connection, and in that case [`Meter::discards`] the data.
    pub(crate) fn is_unsent(&self, error: &h2::Error, written_before: usize) -> bool {
        error.is_io() && self.written_bytes() == written_before
    }

    /// Returns a number that changes with every received DATA or HEADERS frame.
    pub(crate) fn messages(&self) -> usize {
        self.messages.load(Relaxed)
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        *lock(&self.round_trip) = Some(round_trip);
    }

    pub(crate) fn measured(&self) -> peers::Traffic {
        peers::Traffic {
            path: None,
            round_trip: *lock(&self.round_trip),
            received_bytes: self.received_bytes.load(Relaxed) as u64,
            sent_bytes: self.written_bytes() as u64,
        }
    }

    /// Returns the bytes of both directions. The number wraps around.
    pub(crate) fn total_bytes(&self) -> usize {
        self.received_bytes
            .load(Relaxed)
            .wrapping_add(self.written_bytes())
    }

    /// Returns whether the socket was full at the last write.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// Returns whether no request has arrived after the request on this stream.
    pub(crate) fn is_newest(&self, stream: u32) -> bool {
        stream >= self.newest_stream.load(Relaxed)
    }

    /// Records that the server has accepted a request.
    pub(crate) fn accepted(&self) {
        self.has_accepted.store(true, Relaxed);
    }

    /// Records that `h2` was polled. Unless the socket is full, `h2` has then written all queued frames.
    pub(crate) fn polled(&self) {
        if self.is_behind.load(Relaxed) && !self.is_full.load(Relaxed) {
            self.is_behind.store(false, Relaxed);
        }
        if self.has_accepted.load(Relaxed) {
            self.has_accepted.store(false, Relaxed);
        } else {
            // The previous poll found no request, or this is a client, which accepts no requests.
            self.unaccepted_bytes.store(0, Relaxed);
        }
    }

    /// Records that a reader takes data. The reader calls this method before it opens the window.
    /// The mutex of `h2` then orders the addition before all frames that the new window permits.
    pub(crate) fn read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Returns whether the peer has exceeded a limit of the [`FloodGuard`].
    pub(crate) fn is_flood(&self) -> bool {
        self.is_flood.load(Relaxed)
    }

    /// Fails on a client after a flood. Only servers can make `h2` send a GOAWAY.
    pub(crate) fn check_server(&self) -> io::Result<()> {
        if self.client.is_some() && self.is_flood() {
            return Err(io::Error::other(
                "the server has sent a flood of frames beyond its flow-control windows",
            ));
        }
        Ok(())
    }

    /// Sends a frame before the next frame of `h2`. The connection's task calls this method between two polls of `h2`, when `h2` has
    /// written all queued frames completely. While the socket is full, the method does nothing.
    pub(crate) fn send_next(&self, frame: Bytes) {
        if !self.is_full.load(Relaxed) {
            *lock(&self.next) = frame;
            self.has_next.store(true, Relaxed);
        }
    }

    /// Writes the frame of [`send_next`](Self::send_next), if there is one.
    pub(crate) fn poll_send_next(
        &self,
        mut write: impl FnMut(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        if self.has_next.load(Relaxed) {
            let mut next = lock(&self.next);
            while !next.is_empty() {
                match ready!(write(&next))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => next.advance(written),
                }
            }
            self.has_next.store(false, Relaxed);
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the limit for header blocks that the peer has announced.
    pub(crate) fn header_limit(&self) -> Option<u32> {
        *lock(&self.header_limit)
    }

    /// Returns the last GOAWAY of the peer.
    pub(crate) fn go_away(&self) -> Option<GoAway> {
        lock(&self.go_away).clone()
    }

    /// Adds the reason of the peer's GOAWAY to an error that it has caused.
    pub(crate) fn explained(&self, error: h2::Error) -> Box<dyn StdError + Send + Sync> {
        // Errors that contain a GOAWAY describe the reason themselves.
        let follows = error.is_io() || error.reason() == Some(Reason::ENHANCE_YOUR_CALM);
        match self.go_away() {
            Some(go_away) if follows && !error.is_go_away() => Box::new(Closed { error, go_away }),
            _ => error.into(),
        }
    }
}

/// Error of a stream whose connection was closed by the peer's GOAWAY.
#[derive(Debug)]
struct Closed {
    error: h2::Error,
    go_away: GoAway,
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let GoAway { reason, debug_data } = &self.go_away;
        let reason = Reason::from(*reason);
        write!(f, "{}; the peer has sent GOAWAY {reason:?}", self.error)?;
        if !debug_data.is_empty() {
            write!(f, " \"{}\"", debug_data.escape_ascii())?;
        }
        Ok(())
    }
}

impl StdError for Closed {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.error)
    }
}

/// Measures the traffic of a socket. It pauses reading if the received frames could make `h2` queue an unlimited number of frames.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    scanner: FrameScanner,
    /// Streams on which the peer has sent frames while it did not read.
    streams: HashSet<u32>,
    guard: FloodGuard,
    /// Whether reading is paused until the peer reads.
    waits: bool,
    /// Whether the peer has closed the connection.
    has_ended: bool,
}

impl Meter {
    /// Returns whether the socket may be read now. Otherwise the task is woken when reading may continue.
    pub(crate) fn may_read(&mut self, traffic: &Traffic, cx: &Context<'_>) -> bool {
        if traffic.unaccepted_bytes.load(Relaxed) >= MAX_UNACCEPTED_BYTES {
            // Each poll of the connection accepts the next request, so the task must be polled again.
            cx.waker().wake_by_ref();
            return false;
        }
        if self.streams.len() >= MAX_UNSENT_RESETS && traffic.is_behind.load(Relaxed) {
            self.waits = true;
            return false;
        }
        true
    }

    /// Records that the peer has closed the connection.
    pub(crate) const fn end(&mut self) {
        self.has_ended = true;
    }

    /// Returns whether written data must be discarded. After the server has closed the connection, the client's calls have failed, and the
    /// server must not start any of them later.
    pub(crate) const fn discards(&self, traffic: &Traffic) -> bool {
        self.has_ended && traffic.client.is_some()
    }

    /// Measures received bytes. Returns the number of bytes at the end that `h2` must not see yet.
    /// They begin a frame header, which the caller passes again when it is complete.
    pub(crate) fn read(&mut self, traffic: &Traffic, bytes: &mut [u8]) -> usize {
        add(&traffic.received_bytes, bytes.len());
        add(&traffic.unaccepted_bytes, bytes.len());
        let is_behind = traffic.is_behind.load(Relaxed);
        if !is_behind && !self.streams.is_empty() {
            self.streams = HashSet::new();
        }
        let mut messages = 0;
        self.guard.begin_read();
        self.scanner.scan(bytes, |seen| {
            let is_passed = self.guard.count(&seen);
            match seen {
                Seen::Reset(_) => {}
                Seen::Headers(stream) | Seen::Data { stream, .. } => {
                    messages += 1;
                    if stream > traffic.newest_stream.load(Relaxed) {
                        traffic.newest_stream.store(stream, Relaxed);
                    }
                    if is_behind {
                        self.streams.insert(stream);
                    }
                }
                Seen::HeaderLimit(bytes) => *lock(&traffic.header_limit) = Some(bytes),
                Seen::GoAway(go_away) => *lock(&traffic.go_away) = Some(go_away),
            }
            is_passed
        });
        add(&traffic.messages, messages);
        // A server sends headers and a reset for each upload that it refuses.
        if (traffic.client.is_none() && self.guard.exceeds_resets())
            || self.guard.exceeds_windows(traffic.read_bytes.load(Relaxed))
        {
            traffic.is_flood.store(true, Relaxed);
        }
        self.scanner.take_back()
    }

    /// Measures a write. A flush counts as a write of zero bytes.
    pub(crate) fn wrote(
        &mut self,
        traffic: &Traffic,
        cx: &Context<'_>,
        written: &Poll<io::Result<usize>>,
    ) {
        let was_full = traffic.is_full.load(Relaxed);
        match written {
            Poll::Pending => {
                if !was_full {
                    traffic.is_full.store(true, Relaxed);
                    traffic.is_behind.store(true, Relaxed);
                }
                return;
            }
            Poll::Ready(Ok(bytes)) => {
                add(&traffic.written_bytes, *bytes);
                if was_full {
                    add(&traffic.drained_bytes, *bytes);
                }
            }
            Poll::Ready(Err(_)) => {
                if traffic.client == Some(ClientSocket::Tls) {
                    add(&traffic.written_bytes, 1);
                }
            }
        }
        if was_full {
            traffic.is_full.store(false, Relaxed);
        }
        if self.waits {
            self.waits = false;
            cx.waker().wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, task::Waker};

    use bytes::{BufMut, BytesMut};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::transport::grpc::config::GrpcConfig;
    use crate::transport::grpc::http2::{Metered, ReceiveBuffer, settings::server_builder};

    #[test]
    fn room_in_a_full_socket_is_a_sign_of_life_and_room_in_another_is_not() {
        let (traffic, mut meter) = (Traffic::of_client(ClientSocket::Tls), Meter::default());
        let cx = Context::from_waker(Waker::noop());
        let mut wrote = |written| {
            let before = (traffic.signs_of_life(), traffic.written_bytes());
            meter.wrote(&traffic, &cx, &written);
            (
                traffic.signs_of_life() != before.0,
                traffic.written_bytes() != before.1,
            )
        };
        assert_eq!(wrote(Poll::Ready(Ok(5))), (false, true));
        assert_eq!(wrote(Poll::Pending), (false, false));
        assert_eq!(wrote(Poll::Pending), (false, false));
        assert_eq!(wrote(Poll::Ready(Ok(5))), (true, true));
        assert_eq!(wrote(Poll::Ready(Ok(5))), (false, true));
        // TLS may have sent a part of the data.
        let broken = io::ErrorKind::BrokenPipe.into();
        assert_eq!(wrote(Poll::Ready(Err(broken))), (false, true));
    }

    fn frame(out: &mut BytesMut, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        out.put_uint(payload.len() as u64, 3);
        out.put_slice(&[kind, flags]);
        out.put_u32(stream);
        out.put_slice(payload);
    }

    /// The client resets each call in the next frame, before the server can accept the call.
    #[tokio::test]
    async fn a_flood_of_resets_ends_its_connection() {
        let (mut near, far) = tokio::io::duplex(1 << 20);
        let mut flood = BytesMut::from(&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..]);
        frame(&mut flood, 4, 0, 0, b"");
        for at in 0..5_000 {
            frame(&mut flood, 1, 4, 2 * at + 1, &[0x83, 0x86, 0x84]);
            frame(&mut flood, 3, 0, 2 * at + 1, &[0, 0, 0, 8]);
        }
        near.write_all(&flood).await.unwrap();
        let receive_buffer: Arc<ReceiveBuffer> = Arc::default();
        let config = GrpcConfig::default();
        let handshake = server_builder(&config, crate::SizeLimits::new())
            .handshake::<_, Bytes>(Metered::new(far, &receive_buffer));
        let mut h2 = handshake.await.unwrap();
        let mut accepted = 0;
        let error = loop {
            match h2.accept().await.unwrap() {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
            receive_buffer.buffer_pending();
        };
        assert_eq!(error.reason(), Some(Reason::ENHANCE_YOUR_CALM));
        assert!(accepted < 1024, "{accepted} calls");
    }

    /// The peer sends frames on skipped streams, and `h2` answers each of them with a RST_STREAM. The peer reads none of the answers.
    #[tokio::test]
    async fn a_peer_that_does_not_read_is_not_read_for_long() {
        const FRAMES: usize = 100_000;
        const FRAME_BYTES: usize = 10;
        const RESET_BYTES: usize = 13;

        let (near, far) = tokio::io::duplex(4096);
        let receive_buffer: Arc<ReceiveBuffer> = Arc::default();
        let server = tokio::spawn(async move {
            let config = GrpcConfig::default();
            let handshake = server_builder(&config, crate::SizeLimits::new())
                .handshake::<_, Bytes>(Metered::new(far, &receive_buffer));
            let mut h2 = handshake.await.unwrap();
            let mut accepted = Vec::new();
            loop {
                let next = std::future::poll_fn(|cx| {
                    let next = h2.poll_accept(cx);
                    receive_buffer.buffer_pending();
                    next
                });
                match next.await {
                    Some(next) => accepted.push(next.unwrap()),
                    None => return accepted.len(),
                }
            }
        });
        let mut out = BytesMut::from(&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..]);
        frame(&mut out, 4, 0, 0, b"");
        // A POST request to `http:/`, whose stream number skips all streams below it.
        frame(&mut out, 1, 4, 2 * FRAMES as u32 + 1, &[0x83, 0x86, 0x84]);
        let head_bytes = out.len();
        for at in 0..FRAMES as u32 {
            frame(&mut out, 0, 0, 2 * at + 1, b"x");
        }
        let (mut from_server, mut to_server) = tokio::io::split(near);
        let total_bytes = out.len();
        let (mut left, mut turns) = (out.freeze(), 0);
        while turns < 1_000 {
            turns += 1;
            let write =
                std::future::poll_fn(|cx| Poll::Ready(poll_write(&mut to_server, cx, &left)));
            if let Poll::Ready(written) = write.await {
                left.advance(written);
                turns = 0;
            }
            tokio::task::yield_now().await;
        }
        let heard = (total_bytes - head_bytes - left.len()) / FRAME_BYTES;
        // In addition to the limit, the server reads frames before its first write, and while its answers still fit into the socket.
        let most = MAX_UNSENT_RESETS + (256 * 1024 + 4 * 64 * 1024) / FRAME_BYTES;
        assert!((MAX_UNSENT_RESETS..most).contains(&heard), "{heard} frames");

        // When the peer reads, it receives all answers and the connection continues.
        let write = async {
            to_server.write_all(&left).await.unwrap();
            to_server.flush().await.unwrap();
        };
        let read = async {
            let mut answers = vec![0; FRAMES * RESET_BYTES];
            from_server.read_exact(&mut answers).await.unwrap();
        };
        tokio::join!(write, read);
        drop((from_server, to_server));
        assert_eq!(server.await.unwrap(), 1);
    }

    fn poll_write(
        io: &mut (impl tokio::io::AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<usize> {
        let written = std::pin::Pin::new(io).poll_write(cx, bytes);
        written.map(|written| written.unwrap())
    }
}
