//! Reports refused connections to clients and to the log, with the limit that was reached.

use bytes::{BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use crate::transport::grpc::socket::{LINGER, Rewind, linger};

/// Tells a client why its connection is refused. HTTP/2 clients receive a GOAWAY with debug data, and all others an HTTP/1.1 response.
pub(crate) async fn refuse<I>(mut io: Rewind<I>, reason: &str)
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let answer = if io.is_http2() {
        goaway(reason)
    } else {
        unavailable(reason)
    };
    let sent = async { io.write_all(&answer).await.is_ok() && io.flush().await.is_ok() };
    if timeout(LINGER, sent).await == Ok(true) {
        linger(io).await;
    }
}

/// Encodes the SETTINGS frame that each side must send first, and a GOAWAY that declares that no call was processed.
fn goaway(reason: &str) -> BytesMut {
    const SETTINGS: u8 = 4;
    const ENHANCE_YOUR_CALM: u32 = 11;
    let mut frames = BytesMut::new();
    put_frame(&mut frames, SETTINGS, &[]);
    put_goaway(&mut frames, 0, ENHANCE_YOUR_CALM, reason);
    frames
}

/// Encodes the GOAWAY that announces the end of a connection, with the reason as debug data. Calls that the client has already sent are
/// still served.
pub(crate) fn farewell(reason: &str) -> Bytes {
    const LAST_STREAM: u32 = u32::MAX >> 1;
    const NO_ERROR: u32 = 0;
    let mut frame = BytesMut::new();
    put_goaway(&mut frame, LAST_STREAM, NO_ERROR, reason);
    frame.freeze()
}

fn put_goaway(frames: &mut BytesMut, last_stream: u32, code: u32, reason: &str) {
    const GOAWAY: u8 = 7;
    let mut payload = BytesMut::new();
    payload.put_u32(last_stream);
    payload.put_u32(code);
    payload.put_slice(reason.as_bytes());
    put_frame(frames, GOAWAY, &payload);
}

/// Encodes a frame that belongs to the whole connection.
fn put_frame(frames: &mut BytesMut, kind: u8, payload: &[u8]) {
    frames.put_uint(payload.len() as u64, 3);
    frames.put_u8(kind);
    frames.put_u8(0);
    frames.put_u32(0);
    frames.put_slice(payload);
}

fn unavailable(reason: &str) -> BytesMut {
    let length = reason.len();
    let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: text/plain";
    BytesMut::from(&*format!(
        "{head}\r\ncontent-length: {length}\r\n\r\n{reason}"
    ))
}
