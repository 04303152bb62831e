//! [`StrayOutput`]: turns text between the frames of a server into an error that shows it.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Sleep, sleep},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::transport::stream::{FrameScanner, HEADER_BYTES, MAX_FRAME_BYTES, forward_write};

/// The stream of a client, on which a login script, a log or a kernel may also write. `h2` would only report a wrong size of a frame.
pub(super) struct StrayOutput<I> {
    io: I,
    /// `None` before the first bytes of this connection.
    frames: Option<FrameScanner>,
    /// The text so far, and the end of the wait for more. A serial line delivers single characters.
    stray: Option<(Vec<u8>, Pin<Box<Sleep>>)>,
    _open: TaskTrackerToken,
}

impl<I> StrayOutput<I> {
    pub(super) fn new(io: I, open: TaskTrackerToken) -> Self {
        Self {
            io,
            frames: None,
            stray: None,
            _open: open,
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for StrayOutput<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            io, frames, stray, ..
        } = self.get_mut();
        let before = out.filled().len();
        if stray.is_none() {
            ready!(Pin::new(&mut *io).poll_read(cx, out))?;
            if frames.is_none()
                && let stale @ 1.. = stale_bytes(&out.filled()[before..])
            {
                out.filled_mut().copy_within(before + stale.., before);
                out.set_filled(out.filled().len() - stale);
                if out.filled().len() == before {
                    // An empty read would mean the end of the connection.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
            let rest = after_frames(frames.get_or_insert_default(), &out.filled()[before..]);
            if !rest.is_empty() {
                *stray = Some((rest.to_vec(), Box::pin(sleep(COLLECT_TIME))));
                out.set_filled(out.filled().len() - rest.len());
            }
        }
        // The frames before the text may complete calls.
        let Some((text, timer)) = stray.as_mut().filter(|_| out.filled().len() == before) else {
            return Poll::Ready(Ok(()));
        };
        let mut end = String::new();
        while text.len() < MAX_SHOWN_BYTES && timer.as_mut().poll(cx).is_pending() {
            let mut buffer = [0; MAX_SHOWN_BYTES];
            let mut more = ReadBuf::new(&mut buffer);
            if let Err(error) = ready!(Pin::new(&mut *io).poll_read(cx, &mut more)) {
                end = format!(", and {error}");
            }
            if more.filled().is_empty() {
                break;
            }
            text.extend(more.filled());
        }
        let shown = text
            .iter()
            .take(MAX_SHOWN_BYTES)
            .take_while(|it| !may_begin_frame(**it))
            .count();
        let text = String::from_utf8_lossy(&text[..shown]);
        let advice = if text.contains("PRI * HTTP/2.0") {
            "the other end echoes its input: pass -T to ssh, or put the line into raw mode"
        } else {
            "logs and login messages belong on standard error"
        };
        Poll::Ready(Err(io::Error::other(format!(
            "the server wrote {text:?}, which is not gRPC{end}; {advice}"
        ))))
    }
}

forward_write!(StrayOutput);

/// Returns the length of the complete frames before the SETTINGS with which a server begins (RFC 9113, section 3.4). A serial line can
/// still hold the last frames for the previous client.
fn stale_bytes(bytes: &[u8]) -> usize {
    const SETTINGS: (u8, u8) = (4, 0);
    let mut rest = bytes;
    while let [0, high, low, kind, flags, ..] = *rest
        && (kind, flags) != SETTINGS
        && let Some(next) = rest.get(HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))..)
    {
        rest = next;
    }
    bytes.len() - rest.len()
}

/// Returns the end of `bytes`, from the first byte that is not part of a frame.
fn after_frames<'a>(frames: &mut FrameScanner, mut bytes: &'a [u8]) -> &'a [u8] {
    while bytes
        .first()
        .is_some_and(|it| !frames.is_between_frames() || may_begin_frame(*it))
    {
        bytes = &bytes[frames.advance(bytes).1..];
    }
    bytes
}

/// A frame begins with the highest of the three bytes of its length, which is below all characters of a text.
fn may_begin_frame(byte: u8) -> bool {
    u32::from(byte) <= MAX_FRAME_BYTES >> 16
}

/// Length of the text in the error.
const MAX_SHOWN_BYTES: usize = 256;

/// Time for which the rest of the text can arrive.
const COLLECT_TIME: Duration = Duration::from_millis(100);
