//! Traits of the connection and the streams that the protocol runs on, and the codes with which it ends them.
//!
//! The transport over iroh implements these traits for QUIC, and local transports for HTTP/2.

use std::{
    fmt,
    future::Future,
    task::{Context, Poll},
};

use bytes::Bytes;

use super::{pulse::Pulse, route::Route, windows::Windows};
use crate::{call::Peer, platform::text::OneLine};

/// An open connection that carries many streams. Clones are handles to the same connection.
///
/// The other traits have a default for each method, so a simple link implements them with empty blocks.
pub trait Link: Windows + Pulse + Route + Clone {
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
    /// The server has discarded a response that its client did not read.
    Unread = 3,
}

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
