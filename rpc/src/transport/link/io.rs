//! Traits of the connection and the streams that the protocol runs on, and the codes with which it ends them.
//!
//! The transport over iroh implements these traits for QUIC, and local transports for HTTP/2.

use std::{
    fmt,
    future::Future,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    call::{Peer, connection::NetworkPath},
    platform::text::OneLine,
};

/// An open connection that carries many streams. Clones are handles to the same connection.
pub trait Link: Clone + Send + Sync + 'static {
    /// Sending half of a stream.
    type Send: SendHalf;
    /// Receiving half of a stream.
    type Recv: RecvHalf;

    /// The setting with which a server limits the calls on such a link.
    #[doc(hidden)]
    const MAX_CALLS_SETTING: &str = "Limits::max_calls";

    /// Whether all streams share one reliable stream of bytes, and its owner watches the peer. Nothing that was written is then lost, and
    /// a drain keeps the promises of gRPC: it waits for slow readers, and serves the calls that cross its announcement.
    #[doc(hidden)]
    const IS_BYTE_STREAM: bool = false;

    /// Opens a bidirectional stream. Waits while the peer's limit on streams is reached.
    fn open_bi(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), Broken>> + Send;

    /// Opens a one-way stream to the peer. Waits while the peer's limit on streams is reached.
    fn open_uni(&self) -> impl Future<Output = Result<Self::Send, Broken>> + Send;

    /// Accepts the next bidirectional stream that the peer opens.
    fn accept_bi(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), Broken>> + Send;

    /// Accepts the next one-way stream that the peer opens.
    fn accept_uni(&self) -> impl Future<Output = Result<Self::Recv, Broken>> + Send;

    /// Sets the connection's receive window so that `streams` streams can be full and unread without blocking the other streams.
    fn make_room(&self, streams: usize);

    /// Lets the peer have `streams` one-way streams open. Links without such a limit ignore the call.
    fn allow_uni_streams(&self, streams: u32) {
        let _ = streams;
    }

    /// Closes the connection immediately. Data that was not delivered is lost.
    fn close(&self, code: CloseCode, reason: &str);

    /// Resolves when the packet that announces [`close`](Self::close) was sent, so that the process can end.
    fn close_sent(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Resolves when the connection is closed, with the reason.
    fn closed(&self) -> impl Future<Output = Broken> + Send;

    /// Returns the identity of the peer.
    fn peer(&self) -> Peer;

    /// Returns the name of the peer in the errors of a client.
    #[doc(hidden)]
    fn name(&self) -> String {
        self.peer().to_string()
    }

    /// Returns the current route of the packets.
    fn network_path(&self) -> NetworkPath {
        NetworkPath::Other
    }

    /// Calls `changed` whenever the [route](Self::network_path) may have changed.
    fn watch_path(&self, changed: impl Fn() + Send) -> impl Future<Output = ()> + Send {
        drop(changed);
        std::future::ready(())
    }

    /// Returns the packet counters of the connection.
    fn packets(&self) -> Packets;

    /// Returns the number of acknowledgements received since the connection was opened.
    ///
    /// Unlike any other packet, an acknowledgement proves that the peer receives packets of this side.
    fn acknowledged(&self) -> u64 {
        self.packets().received
    }

    /// Returns how often the addresses, interfaces or routes of this side have changed.
    ///
    /// Silence after such a change is no evidence that the peer has failed.
    fn network_changes(&self) -> u64 {
        0
    }

    /// Returns how long the peer may be silent before this side closes the connection.
    ///
    /// `None` means that the link itself closes the connection to a silent peer.
    fn max_silence(&self) -> Option<Duration> {
        None
    }

    /// Returns the interval at which packets arrive on an idle connection.
    fn keep_alive(&self) -> Duration {
        KEEP_ALIVE
    }

    /// Checks whether a silent peer is known to have exited, before [`max_silence`](Self::max_silence) has passed.
    fn is_gone(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Resolves when a silent peer is known to have lost this connection, because it answers on a
    /// new one. A client drops the future when the silence ends.
    fn restarted(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Returns the number of streams that may be full and unread without blocking the connection.
    fn spare_streams(&self) -> usize {
        SPARE_STREAMS
    }

    /// Sets the bytes by which the receive window exceeds that of [`make_room`](Self::make_room).
    #[doc(hidden)]
    fn widen(&self, _bytes: usize) {}

    /// Returns the bytes that were sent and received, without the headers of packets.
    #[doc(hidden)]
    fn payload_bytes(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Sends a packet that the peer acknowledges, outside of all streams. Returns false if the link cannot.
    ///
    /// A probe on a lane would be lost in an outage, and hold up the calls behind it until QUIC repeats it.
    #[doc(hidden)]
    fn probe(&self) -> bool {
        false
    }

    /// Lets the link look for a better path, about once a second. Returns whether the path has carried
    /// only small packets for five seconds, although large ones were sent.
    #[doc(hidden)]
    fn check_path(&self, _is_silent: bool) -> bool {
        false
    }
}

/// Time after which [`Link::check_path`] reports a narrow path.
pub(crate) const NARROW_TIME: Duration = Duration::from_secs(5);

/// Default of [`Link::keep_alive`].
pub(crate) const KEEP_ALIVE: Duration = Duration::from_millis(1100);

/// Default of [`Link::spare_streams`].
pub(super) const SPARE_STREAMS: usize = 64;

/// Packet counters of a connection since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Packets {
    /// Packets sent.
    pub sent: u64,
    /// Sent packets that were lost.
    pub lost: u64,
    /// Packets received.
    pub received: u64,
}

/// Sending half of a stream.
///
/// Dropping it ends the stream in the same way as [`finish`](Self::finish). The end of a stream therefore does not prove that a call
/// is complete, and every call ends with an explicit frame.
pub trait SendHalf: Send + 'static {
    /// Writes as much of `chunks` as there is room for, and advances `chunks` past the bytes that were written.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>>;

    /// Sets the priority relative to the other streams of the connection. Higher priorities are sent first.
    fn set_priority(&mut self, priority: i32);

    /// Ends the stream after the data that was written.
    fn finish(&mut self);

    /// Resets the stream. Data that was not delivered is lost.
    fn reset(&mut self, code: StreamCode);

    /// Resets a stream whose peer has left too much unread.
    #[doc(hidden)]
    fn reset_unread(&mut self) {
        self.reset(StreamCode::Cancelled);
    }

    /// Resolves when the peer has acknowledged all data, has stopped the stream, or the connection is lost.
    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static;
}

/// Receiving half of a stream. Dropping it stops the stream.
pub trait RecvHalf: Send + Unpin + 'static {
    /// Fills `chunks` from the front with received data and returns the number of chunks filled. Zero is the end of the stream.
    ///
    /// Leave all other chunks empty, and all chunks if the result is `Pending`: the caller does not drop them.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>>;

    /// Asks the peer to stop sending.
    fn stop(&mut self, code: StreamCode);
}

/// Reason why a stream or a connection has ended.
///
/// A peer chooses the reason with which it closes a connection. `Display` escapes the reason, so that it cannot add lines to a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Broken {
    /// The peer stopped or reset this stream, with this code.
    Stream(u64),
    /// The peer closed the connection, with this code and reason.
    Closed(u64, String),
    /// The connection was lost for another reason.
    Lost(String),
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream(code) => write!(f, "the peer ended the stream with code {code}"),
            Self::Closed(code, reason) => {
                write!(f, "the connection was closed with code {code}")?;
                if reason.is_empty() {
                    Ok(())
                } else {
                    write!(f, ": {}", OneLine(reason))
                }
            }
            Self::Lost(reason) => write!(f, "the connection was lost: {}", OneLine(reason)),
        }
    }
}

impl std::error::Error for Broken {}

/// Application error codes for resetting and stopping a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum StreamCode {
    /// No more data is needed from the stream.
    Done = 0,
    /// The call was cancelled.
    Cancelled = 1,
    /// The peer violated the protocol or one of its limits.
    Protocol = 2,
}

/// Code of a stream after [`SendHalf::reset_unread`], on a link that can tell it from a cancellation.
pub(crate) const UNREAD_CODE: u64 = 3;

/// Application error codes for closing a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum CloseCode {
    /// The connection is no longer used.
    ///
    /// An endpoint that is closed also sends this code. The code therefore does not say whether calls in flight have begun.
    Done = 0,
    /// The peer violated the protocol.
    Protocol = 1,
    /// The server's limit on connections is reached, either in total or for this peer.
    TooManyConnections = 2,
    /// The peer did not answer a Ping in time, or was silent for too long.
    Unresponsive = 3,
    /// The server did not finish draining in time and aborted calls.
    Shutdown = 4,
    /// The server has drained the connection. Calls without an answer were never begun.
    Drained = 5,
}

/// Application error code with which a server closes the connection of a peer that may not call any method. Calls without an answer were
/// never begun.
pub(crate) const UNKNOWN_PEER_CODE: u32 = 6;

/// A server that refuses a connection closes it with the sum of this number and a status code.
pub(crate) const REFUSED_CODE: u32 = 256;
