//! HTTP/2 settings of clients and servers: flow-control windows, frame sizes, and limits for reset streams.
//!
//! # Reset streams
//!
//! Streams are reset during normal operation: by cancelled calls, by calls that exceed their deadline, and by handlers that reject an
//! upload early. Frames that the peer has sent before it sees the reset still arrive. `h2` ignores these frames while it remembers the
//! stream, and later answers each of them with another RST_STREAM. The number of such answers per connection is limited, because they would
//! fill the memory if the peer does not read them. The limit here is so high that well-behaved clients cannot reach it. The module
//! [`traffic`](super::traffic) bounds the memory.
//!
//! # Unread streams
//!
//! All streams of a connection share its flow-control window. If unread streams fill the window, all other calls stop. The module
//! [`windows`](super::windows) chooses the window sizes so that there is always room for further streams.

use std::time::Duration;

use super::windows::{CLIENT_WINDOW_BYTES, server_window_bytes};
use crate::{
    message::SizeLimits,
    transport::{
        grpc::config::{
            GrpcConfig, MAX_RESPONSE_HEADER_BYTES, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES,
        },
        stream::MAX_FRAME_BYTES,
    },
};

/// Number of reset streams that a connection remembers, unless `max_calls_per_connection` is
/// higher. A client sends only on streams that it considers open, so its late frames never belong
/// to more streams than that. `h2` needs about 700 bytes per stream.
const MAX_REMEMBERED_RESETS: usize = 4096;

/// Time for which a connection remembers a reset stream. Later frames count towards
/// [`MAX_ERROR_RESETS`], so the time exceeds the round trip of any usable link.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Maximum number of RST_STREAM frames that a server sends in response to invalid frames, over the lifetime of a connection. Such frames
/// belong to forgotten streams, to calls above `max_calls_per_connection`, or to streams that violate the protocol. Above this number, the
/// server closes the connection with `ENHANCE_YOUR_CALM`.
const MAX_ERROR_RESETS: usize = 1 << 20;

/// Number of calls that a client may cancel before the server has accepted them, unless `max_calls_per_connection` is higher. Clients of
/// this crate stay below it. The server disconnects clients that cancel more calls with `ENHANCE_YOUR_CALM`.
pub(crate) const MIN_UNSEEN_CANCELLED: usize = 4096;

/// Disables the budget of `h2` for small frames. `h2` never returns the charge of a frame that
/// arrives after its stream was reset or dropped, so cancelled calls would use up any budget.
/// [`receive_buffer`](super::receive_buffer) bounds the memory instead, and
/// [`flood`](super::flood) detects floods.
const SMALL_FRAMES_BYTES: usize = usize::MAX;

/// Returns the HTTP/2 settings of a server's connection.
pub(crate) fn server_builder(config: &GrpcConfig, sizes: SizeLimits) -> h2::server::Builder {
    let max_calls = config.max_calls_per_connection;
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(server_window_bytes(max_calls))
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .max_frame_size(MAX_FRAME_BYTES)
        .max_header_list_size(2 * sizes.metadata_bytes() as u32)
        .max_concurrent_streams(max_calls)
        .max_concurrent_reset_streams(MAX_REMEMBERED_RESETS.max(max_calls as usize))
        .reset_stream_duration(REMEMBERED_FOR)
        .max_local_error_reset_streams(Some(MAX_ERROR_RESETS))
        // At least the number of calls in flight, since a well-behaved client may cancel all its calls at once.
        .max_pending_accept_reset_streams(MIN_UNSEEN_CANCELLED.max(max_calls as usize))
        .max_send_buffer_size(SEND_BUFFER_BYTES);
    builder
}

/// Returns the HTTP/2 settings of a client's connection.
pub(crate) fn client_builder() -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CLIENT_WINDOW_BYTES)
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .max_frame_size(MAX_FRAME_BYTES)
        .max_header_list_size(MAX_RESPONSE_HEADER_BYTES)
        .max_concurrent_reset_streams(MAX_REMEMBERED_RESETS)
        .reset_stream_duration(REMEMBERED_FOR)
        .max_local_error_reset_streams(None)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .enable_push(false);
    builder
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, pin::Pin, task::Poll};

    use bytes::Bytes;
    use http::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const MIB: u32 = 1024 * 1024;

    /// Opens a client's connection and cancels `calls` calls on it, one after the other. Returns the connection and the simulated server.
    async fn cancelled(calls: u32) -> impl Sized {
        let (near, mut far) = tokio::io::duplex(MIB as usize);
        far.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let (send, mut connection) = client_builder().handshake::<_, Bytes>(near).await.unwrap();
        let mut bytes = vec![0; MIB as usize];
        for call in 0..=calls {
            if call > 0 {
                let request = Request::post("http://localhost/").body(()).unwrap();
                drop(send.clone().send_request(request, false).unwrap());
            }
            let ended = poll_fn(|cx| Poll::Ready(Pin::new(&mut connection).poll(cx)));
            assert!(ended.await.is_pending());
            assert!(far.read(&mut bytes).await.unwrap() > 0);
        }
        (send, connection, far)
    }

    #[test]
    fn a_connection_remembers_resets_in_three_mib() {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().build().unwrap();
        let held_bytes = |calls| {
            let mut connection = None;
            let cancel = || connection = Some(runtime.block_on(cancelled(calls)));
            allocation_counter::measure(cancel).bytes_current
        };
        let reset_bytes = held_bytes(MAX_REMEMBERED_RESETS as u32) - held_bytes(0);
        assert!(
            (MIB.into()..=3 * i64::from(MIB)).contains(&reset_bytes),
            "{reset_bytes} bytes"
        );
    }
}
