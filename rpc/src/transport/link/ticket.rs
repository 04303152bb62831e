//! The secret of a ticket on the wire: the client puts it into the hello on its first stream, and the server reads that hello before it
//! serves any stream.

use std::{fmt, future::poll_fn, sync::Mutex};

use bytes::{Bytes, BytesMut};

use super::{
    io::{Broken, Link, RecvHalf as _},
    wire::{FrameType, Header, Hello, limits::HEADER_BYTES},
};
use crate::platform::lock;

/// The part of a ticket that permits its holder to call.
#[derive(Clone, Copy, Eq)]
pub(crate) struct Secret(pub(crate) [u8; Self::BYTES]);

impl Secret {
    pub(crate) const BYTES: usize = 16;
}

/// Takes the same time wherever the secrets differ.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        u128::from_ne_bytes(self.0) ^ u128::from_ne_bytes(other.0) == 0
    }
}

impl std::hash::Hash for Secret {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The secret of a client, and the first stream of its connection.
pub(crate) struct Credential<L: Link> {
    pub(super) secret: Secret,
    first: Mutex<Option<(L::Send, L::Recv)>>,
}

impl<L: Link> Credential<L> {
    /// Reserves the first stream for a lane. A large call could otherwise take it while the task of the first lane waits for a worker.
    pub(crate) async fn new(link: &L, secret: Option<Secret>) -> Option<Box<Self>> {
        let secret = secret?;
        // If the connection has ended, the lane reports that.
        let first = Mutex::new(link.open_bi().await.ok());
        Some(Box::new(Self { secret, first }))
    }

    pub(super) fn take_first_stream(&self) -> Option<(L::Send, L::Recv)> {
        lock(&self.first).take()
    }
}

/// The first stream of a client, as far as the server has read it to find the secret.
pub(crate) struct FirstStream<L: Link> {
    pub(super) send: L::Send,
    pub(super) recv: L::Recv,
    pub(super) read: Bytes,
}

impl<L: Link> FirstStream<L> {
    /// Waits for the first stream of a connection.
    pub(crate) async fn accept(link: &L) -> Result<Self, Broken> {
        let (send, recv) = link.accept_bi().await?;
        Ok(Self {
            send,
            recv,
            read: Bytes::new(),
        })
    }

    /// Reads the first frame. Returns `None` if it is no hello with a secret.
    pub(crate) async fn read_secret(&mut self) -> Option<Secret> {
        let mut read = BytesMut::new();
        let secret = self.read_into(&mut read).await;
        self.read = read.freeze();
        secret
    }

    async fn read_into(&mut self, read: &mut BytesMut) -> Option<Secret> {
        loop {
            if let Some((header, rest)) = read.split_first_chunk::<HEADER_BYTES>() {
                // The limit of a Ping bounds the memory.
                let header = Header::decode(header)
                    .ok()
                    .filter(|header| header.kind == FrameType::Ping)?;
                if let Some(hello) = rest.get(..header.payload_bytes) {
                    return Some(Secret(Hello::decode(hello).ok()?.secret.try_into().ok()?));
                }
            }
            let mut chunk = [Bytes::new()];
            poll_fn(|cx| self.recv.poll_read(cx, &mut chunk))
                .await
                .ok()
                .filter(|filled| *filled > 0)?;
            read.extend_from_slice(&chunk[0]);
        }
    }
}
