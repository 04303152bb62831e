//! [`Windows`]: sizes of the flow-control windows of a connection and its streams.
//!
//! All streams of a connection share its window, so unread streams could fill it and stop all other calls. While many bytes are unread, the
//! connection is called crowded, and [`Windows`] reduces the window of each stream. There is then room for the maximum number of streams.

use std::task::Context;

use super::receive_buffer::ReceiveBuffer;
use crate::transport::grpc::config::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// Window of a client's connection, the maximum in HTTP/2. A client opens its streams itself, so it needs no common limit for them.
pub(crate) const CLIENT_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// Window of a stream on a crowded connection. This is the default window of HTTP/2.
const CROWDED_STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// Minimum window of a stream, for servers that accept very many calls per connection.
const MIN_STREAM_WINDOW_BYTES: u32 = 1024;

/// Number of unread bytes above which a client's connection is crowded. It corresponds to 512 completely unread streams.
const CLIENT_CROWDED_BYTES: usize = 512 * STREAM_WINDOW_BYTES as usize;

/// Number of unread bytes above which a server's connection is crowded. It corresponds to 32 completely unread uploads. The same amount may
/// still be in transit when the client receives the smaller window.
const SERVER_CROWDED_BYTES: usize = CONNECTION_WINDOW_BYTES as usize / 2;

/// Returns the window of a server's connection, which limits the unread bytes of a client. It is `CONNECTION_WINDOW_BYTES` plus room for
/// the maximum number of calls.
pub(crate) fn server_window_bytes(max_calls: u32) -> u32 {
    let for_calls = max_calls.saturating_mul(crowded_window_bytes(max_calls));
    CONNECTION_WINDOW_BYTES
        .saturating_add(for_calls)
        .min(CLIENT_WINDOW_BYTES)
}

/// Returns the window of a stream on a server's crowded connection. All streams together get at most 64 MiB, but each stream gets at least
/// 1 KiB.
fn crowded_window_bytes(max_calls: u32) -> u32 {
    let shared = 2 * CONNECTION_WINDOW_BYTES / max_calls.max(1);
    shared.clamp(MIN_STREAM_WINDOW_BYTES, CROWDED_STREAM_WINDOW_BYTES)
}

/// Chooses the window of a connection's streams according to the number of unread bytes.
#[derive(Debug)]
pub(crate) struct Windows {
    crowded_bytes: usize,
    crowded_window_bytes: u32,
    is_crowded: bool,
}

impl Windows {
    /// Creates the windows of a server's connection with at most `max_calls` concurrent calls.
    pub(crate) fn server(max_calls: u32) -> Self {
        Self::new(SERVER_CROWDED_BYTES, crowded_window_bytes(max_calls))
    }

    /// Creates the windows of a client's connection. With windows of 64 KiB, there is room for 28,000 more streams.
    pub(crate) const fn client() -> Self {
        Self::new(CLIENT_CROWDED_BYTES, CROWDED_STREAM_WINDOW_BYTES)
    }

    const fn new(crowded_bytes: usize, crowded_window_bytes: u32) -> Self {
        Self {
            crowded_bytes,
            crowded_window_bytes,
            is_crowded: false,
        }
    }

    /// Changes the windows if the number of unread bytes requires it. The connection's task calls this method after each poll of `h2`.
    ///
    /// `set` changes the window in `h2`. It returns `false` while the peer has not acknowledged earlier settings.
    pub(crate) fn fit(
        &mut self,
        receive_buffer: &ReceiveBuffer,
        cx: &Context<'_>,
        set: impl FnOnce(u32) -> bool,
    ) {
        if self.choose(receive_buffer.held_bytes(), set) {
            // `h2` sends the settings when it is polled again.
            cx.waker().wake_by_ref();
        }
    }

    /// Changes the window if necessary. Returns whether there are settings to send.
    fn choose(&mut self, held_bytes: usize, set: impl FnOnce(u32) -> bool) -> bool {
        let is_crowded = if self.is_crowded {
            // The lower limit prevents the window from changing back and forth.
            held_bytes > self.crowded_bytes / 4
        } else {
            held_bytes > self.crowded_bytes
        };
        if is_crowded == self.is_crowded {
            return false;
        }
        let window_bytes = if is_crowded {
            self.crowded_window_bytes
        } else {
            STREAM_WINDOW_BYTES
        };
        if !set(window_bytes) {
            return false;
        }
        tracing::debug!(held_bytes, window_bytes, "changed the window of streams");
        self.is_crowded = is_crowded;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

    use bytes::Bytes;
    use http::{Request, Response};
    use http_body::Body as _;

    use super::*;
    use crate::transport::grpc::config::GrpcConfig;
    use crate::transport::grpc::http2::{
        Metered,
        settings::{client_builder, server_builder},
        stream::{ReceivedBody, RecvBody},
    };

    const KIB: u32 = 1024;
    const MIB: u32 = 1024 * KIB;

    #[test]
    fn a_client_can_leave_so_many_bytes_with_a_server() {
        for (max_calls, stream_bytes, connection_bytes) in [
            (1, 64 * KIB, 32 * MIB + 64 * KIB),
            (100, 64 * KIB, 32 * MIB + 6_400 * KIB),
            (1024, 64 * KIB, 96 * MIB),
            (65_536, KIB, 96 * MIB),
            (1 << 20, KIB, 1056 * MIB),
            (u32::MAX, KIB, (1 << 31) - 1),
        ] {
            assert_eq!(crowded_window_bytes(max_calls), stream_bytes, "{max_calls}");
            assert_eq!(
                server_window_bytes(max_calls),
                connection_bytes,
                "{max_calls}"
            );
        }
    }

    #[test]
    fn windows_are_small_while_a_connection_is_crowded() {
        let mut windows = Windows::client();
        for (held_mib, can_set, set) in [
            (0, true, None),
            (256, true, None),
            (257, false, Some(64 * KIB)),
            (257, true, Some(64 * KIB)),
            (2000, true, None),
            (65, true, None),
            (64, true, Some(512 * KIB)),
            (256, true, None),
            (257, true, Some(64 * KIB)),
        ] {
            let mut asked = None;
            let sent = windows.choose(held_mib * MIB as usize, |window_bytes| {
                asked = Some(window_bytes);
                can_set
            });
            assert_eq!(asked, set, "at {held_mib} MiB");
            assert_eq!(sent, set.is_some() && can_set, "at {held_mib} MiB");
        }
    }

    /// Accepts requests like a server. It does not read uploads to `/hold`, and reads and answers all others.
    async fn serve(
        io: tokio::io::DuplexStream,
        receive_buffer: Arc<ReceiveBuffer>,
        mut windows: Windows,
    ) {
        let config = GrpcConfig {
            max_calls_per_connection: 1024,
            ..GrpcConfig::default()
        };
        let handshake = server_builder(&config, crate::SizeLimits::new())
            .handshake::<_, Bytes>(Metered::new(io, &receive_buffer));
        let mut h2 = handshake.await.unwrap();
        let mut held = Vec::new();
        loop {
            let accepted = poll_fn(|cx| {
                let accepted = h2.poll_accept(cx);
                receive_buffer.buffer_pending();
                let set = |window_bytes| h2.set_initial_window_size(window_bytes).is_ok();
                windows.fit(&receive_buffer, cx, set);
                accepted
            });
            let Some(Ok((request, mut respond))) = accepted.await else {
                return;
            };
            let is_held = request.uri().path() == "/hold";
            let mut body = RecvBody::new(request.into_body(), &receive_buffer);
            if is_held {
                body.may_stall();
                held.push((body, respond));
                continue;
            }
            tokio::spawn(async move {
                while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
                    frame.unwrap();
                }
                respond.send_response(Response::new(()), true).unwrap();
            });
        }
    }

    /// The reader has released too few bytes for a WINDOW_UPDATE, and more than the smaller window. No data can arrive that would make
    /// `h2` check the stream again, so `h2` must open it when the window shrinks. It does so since 0.4.21.
    #[tokio::test(start_paused = true)]
    async fn an_upload_that_was_read_continues_after_its_window_has_shrunk() {
        let (near, far) = tokio::io::duplex(MIB as usize);
        let windows = Windows::new(MIB as usize, CROWDED_STREAM_WINDOW_BYTES);
        tokio::spawn(serve(far, Arc::default(), windows));
        let (send, connection) = client_builder().handshake::<_, Bytes>(near).await.unwrap();
        tokio::spawn(connection);
        let upload = async |path: &str, bytes: u32| {
            let request = Request::post(format!("http://localhost{path}")).body(());
            let mut send = send.clone().ready().await.unwrap();
            let (response, mut stream) = send.send_request(request.unwrap(), false).unwrap();
            stream
                .send_data(vec![7; bytes as usize].into(), false)
                .unwrap();
            // Paused time advances when both sides are idle.
            tokio::time::sleep(Duration::from_secs(1)).await;
            (response, stream)
        };
        let (response, mut read) = upload("/read", 100 * KIB).await;
        let mut held = Vec::new();
        for _ in 0..8 {
            held.push(upload("/hold", STREAM_WINDOW_BYTES).await);
        }
        let (_, mut probe) = upload("/hold", 0).await;
        probe.reserve_capacity(MIB as usize);
        assert_eq!(probe.capacity(), CROWDED_STREAM_WINDOW_BYTES as usize);

        read.send_data(vec![7; MIB as usize].into(), true).unwrap();
        let answered = tokio::time::timeout(Duration::from_secs(60), response).await;
        answered.expect("the stream has stalled").unwrap();
    }

    #[tokio::test]
    async fn a_thousand_uploads_that_are_not_read_leave_room_for_others() {
        let (near, far) = tokio::io::duplex(MIB as usize);
        let receive_buffer: Arc<ReceiveBuffer> = Arc::default();
        tokio::spawn(serve(
            far,
            Arc::clone(&receive_buffer),
            Windows::server(1024),
        ));
        let (send, connection) = client_builder().handshake::<_, Bytes>(near).await.unwrap();
        tokio::spawn(connection);
        // Larger than a window, so that the receiver must open the window repeatedly.
        let body = Bytes::from(vec![7; 3 * MIB as usize]);
        let upload = async |path: &str, last| {
            let request = Request::post(format!("http://localhost{path}")).body(());
            let mut send = send.clone().ready().await.unwrap();
            let (response, mut stream) = send.send_request(request.unwrap(), false).unwrap();
            stream.send_data(body.clone(), last).unwrap();
            (response, stream)
        };
        let mut held = Vec::new();
        for _ in 0..1000 {
            held.push(upload("/hold", false).await);
        }
        // Continues until the unread bytes exceed the original window of a connection.
        let others = async {
            while receive_buffer.held_bytes() <= CONNECTION_WINDOW_BYTES as usize {
                upload("/read", true).await.0.await.unwrap();
            }
            for _ in 0..10 {
                upload("/read", true).await.0.await.unwrap();
            }
        };
        let others = tokio::time::timeout(Duration::from_secs(60), others);
        others.await.expect("nothing stops the others");
        assert!(receive_buffer.held_bytes() <= 96 * MIB as usize);
    }
}
