//! [`Control`]: the first stream of a link. Each side can send one message on it, which closes the link.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, Once, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use bytes::Buf as _;
use h2::SendStream;
use http_body::Body as _;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::unsent::{Data, guarded};
use crate::{
    platform::{lock, until},
    transport::{
        grpc::http2::{ReceiveBuffer, RecvBody},
        link::{Broken, CloseCode},
    },
};

pub(super) struct Control<B> {
    pub(super) receive_buffer: Arc<ReceiveBuffer>,
    /// The sum over all other streams.
    pub(super) unsent_bytes: Arc<AtomicUsize>,
    send: Mutex<SendStream<B>>,
    /// The stream, and what has arrived of its message.
    received: Mutex<(RecvBody, Vec<u8>)>,
    end: OnceLock<Broken>,
    closes: Once,
    changed: Arc<Changed>,
    /// Cancelled when the message of this side was written.
    pub(super) sent: CancellationToken,
}

#[derive(Default)]
struct Changed {
    has_changed: AtomicBool,
    waiters: Notify,
}

impl Wake for Changed {
    fn wake(self: Arc<Self>) {
        self.has_changed.store(true, Ordering::Release);
        self.waiters.notify_waiters();
    }
}

impl<B: Data> Control<B> {
    pub(super) fn new(
        send: SendStream<B>,
        recv: RecvBody,
        receive_buffer: &Arc<ReceiveBuffer>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            receive_buffer: Arc::clone(receive_buffer),
            unsent_bytes: Arc::default(),
            send: Mutex::new(send),
            received: Mutex::new((recv, Vec::new())),
            end: OnceLock::new(),
            closes: Once::new(),
            changed: Arc::default(),
            sent: CancellationToken::new(),
        });
        // Registers the waker.
        this.end();
        this
    }

    /// Returns whether the peer has closed the link, or the socket has taken the message of this side. The check takes no lock before that.
    pub(super) fn is_over(&self) -> bool {
        self.changed.has_changed.load(Ordering::Acquire)
            && (matches!(self.end(), Some(Broken::Closed(..)))
                || self.sent.is_cancelled() && !self.receive_buffer.traffic().is_full())
    }

    /// Returns why the link has ended. It reads the stream itself, so that the failure of another stream cannot overtake its reason.
    pub(super) fn end(&self) -> Option<Broken> {
        let waker = Waker::from(Arc::clone(&self.changed));
        let (stream, message) = &mut *lock(&self.received);
        while self.end.get().is_none()
            && let Poll::Ready(frame) =
                Pin::new(&mut *stream).poll_frame(&mut Context::from_waker(&waker))
        {
            let end = match frame.map(|frame| frame.map(http_body::Frame::into_data)) {
                Some(Ok(Ok(data))) if message.len() + data.len() <= MAX_MESSAGE_BYTES => {
                    message.extend_from_slice(&data);
                    match decode(message) {
                        Some(closed) => closed,
                        None => continue,
                    }
                }
                Some(Err(error)) => Broken::Lost(error.to_string()),
                _ => Broken::Lost("the peer has ended the first stream without a reason".into()),
            };
            let _ = self.end.set(end);
            waker.wake_by_ref();
        }
        self.end.get().cloned()
    }

    /// Waits until the link has ended.
    pub(super) async fn ended(&self) -> Broken {
        until(&self.changed.waiters, || self.end()).await
    }

    /// Ends the link, and tells the peer why. Only the first call has an effect.
    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        let _ = self.end.set(Broken::Lost(reason.to_owned()));
        // The task of the connection must find the change when the message wakes it.
        self.changed.wake_by_ref();
        let message = || guarded(encode(code, reason).into(), self.sent.clone().drop_guard());
        self.closes
            .call_once(|| _ = lock(&self.send).send_data(message(), true));
    }
}

fn encode(code: CloseCode, reason: &str) -> Vec<u8> {
    let reason = &reason.as_bytes()[..reason.floor_char_boundary(MAX_MESSAGE_BYTES - 4)];
    let [code, length] = [code as u16, reason.len() as u16].map(u16::to_be_bytes);
    [&code, &length, reason].concat()
}

fn decode(mut message: &[u8]) -> Option<Broken> {
    let (code, length) = (message.try_get_u16().ok()?, message.try_get_u16().ok()?);
    let reason = String::from_utf8_lossy(message.get(..length.into())?);
    Some(Broken::Closed(code.into(), reason.into_owned()))
}

const MAX_MESSAGE_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_message_closes_a_link() {
        let message = encode(CloseCode::Drained, "für");
        assert_eq!(message, b"\0\x05\0\x04f\xc3\xbcr");
        assert_eq!(decode(&message), Some(Broken::Closed(5, "für".into())));
        assert!((0..message.len()).all(|end| decode(&message[..end]).is_none()));

        let long = encode(CloseCode::Done, &"€".repeat(1000));
        assert!(long.len() <= MAX_MESSAGE_BYTES);
        assert_eq!(decode(&long), Some(Broken::Closed(0, "€".repeat(340))));
    }
}
