//! [`linger`]: closes a connection without losing the last data that was sent.
//!
//! If a socket is closed while it contains unread bytes, the operating system resets the connection, and data in transit is lost. This data
//! may be the responses of calls, or the GOAWAY that tells the client which calls to retry elsewhere. Therefore the server closes only its
//! sending direction, and reads until the client has closed the other direction.

use std::time::Duration;

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

/// Time for the last responses and the GOAWAY to arrive. Then the connection is closed.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// Closes the sending direction, and reads until the client has closed its own or [`LINGER`] has elapsed.
pub(crate) async fn linger<I: AsyncRead + AsyncWrite + Unpin>(mut io: I) {
    let closed = async {
        if io.shutdown().await.is_err() {
            return;
        }
        let mut ignored = vec![0; IGNORED_BYTES];
        while let Ok(1..) = io.read(&mut ignored).await {}
    };
    let _ = timeout(LINGER, closed).await;
}

/// Buffer size for discarding the data that the client still sends.
const IGNORED_BYTES: usize = 8 * 1024;
