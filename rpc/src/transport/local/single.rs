//! [`SingleConnection`]: a listener for a stream that is already open, and carries one connection at a time.

use std::{future::pending, io};

use tokio::sync::oneshot;

use super::{given::GivenStream, system::peer_of};
use crate::{
    call::Peer,
    platform::text::warn,
    transport::stream::{ByteStream, Listener},
};

pub(crate) struct SingleConnection {
    stream: Option<GivenStream>,
    lent: Option<oneshot::Receiver<GivenStream>>,
    peer: Peer,
}

impl SingleConnection {
    /// `guard` is dropped when the stream is closed.
    pub(crate) fn new(io: ByteStream, guard: impl Send + 'static) -> Self {
        Self {
            peer: peer_of(&io),
            stream: Some(GivenStream::new(io, Box::new(guard))),
            lent: None,
        }
    }
}

impl Listener for SingleConnection {
    type Io = ByteStream;

    /// Accepts the stream when a client has spoken. The other end of a serial line may come hours later, and the time limit of the
    /// handshake would close the stream.
    async fn accept(&mut self) -> io::Result<(ByteStream, Peer)> {
        if let Some(lent) = &mut self.lent {
            (self.stream, self.lent) = (lent.await.ok(), None);
        }
        if let Some(stream) = &mut self.stream {
            let found = stream
                .find_client()
                .await
                .inspect_err(|error| warn(&format!("cannot read from the client: {error}")));
            if let (Some(stream), Ok(true)) = (self.stream.take(), found) {
                let (io, lent) = stream.lend();
                self.lent = Some(lent);
                return Ok((io, self.peer.clone()));
            }
        }
        pending().await
    }
}
