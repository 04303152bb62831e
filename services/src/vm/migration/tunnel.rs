//! [`Tunnel`]: carries the connection of two hypervisors, which copies a disk, over a `Carry` call.

use blixard_rpc::{Context, Result, Streaming, call::Sender};
use bytes::{Bytes, BytesMut};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf, split,
};

use super::limits::DATA_BYTES;
use crate::vm::api::{CarryRequest, CarryResponse, Vms, VmsClient};

/// The `Carry` call from the view of the sending node.
pub(crate) struct Tunnel {
    say: Sender<CarryRequest>,
    answers: Streaming<CarryResponse>,
}

impl Tunnel {
    /// Opens the call. The hypervisor of the other node is connected when this returns.
    pub(crate) async fn begin(vms: &VmsClient, name: String, migration: String) -> Result<Self> {
        let (say, said) = Streaming::strict_channel(QUEUED);
        let first = CarryRequest {
            name,
            migration,
            data: Bytes::new(),
        };
        say.send(first).await?;
        let answers = vms.carry(&Context::background(), said).await?;
        Ok(Self { say, answers })
    }

    /// Forwards data in both directions between the call and a local stream.
    pub(crate) async fn run(self, wire: impl AsyncRead + AsyncWrite) {
        let request = |data| CarryRequest {
            data,
            ..CarryRequest::default()
        };
        forward(wire, self.say, request, self.answers, |it| it.data).await;
    }
}

/// Forwards data in both directions until either side ends.
pub(crate) async fn forward<W: AsyncRead + AsyncWrite, A: Send, B>(
    wire: W,
    say: Sender<A>,
    part: impl Fn(Bytes) -> A,
    said: Streaming<B>,
    data: impl Fn(B) -> Bytes,
) {
    let (reader, writer) = split(wire);
    tokio::select! {
        () = read(reader, say, part) => {}
        () = write(writer, said, data) => {}
    }
}

async fn read<W: AsyncRead, A: Send>(
    mut from: ReadHalf<W>,
    say: Sender<A>,
    part: impl Fn(Bytes) -> A,
) {
    loop {
        let mut data = BytesMut::with_capacity(DATA_BYTES);
        match from.read_buf(&mut data).await {
            Ok(1..) if say.send(part(data.freeze())).await.is_ok() => {}
            Ok(0) => return say.finish(),
            // The other end sees that the stream is incomplete, and handles it.
            _ => return,
        }
    }
}

async fn write<W: AsyncWrite, B>(
    mut to: WriteHalf<W>,
    mut said: Streaming<B>,
    data: impl Fn(B) -> Bytes,
) {
    while let Some(Ok(part)) = said.next().await {
        if to.write_all(&data(part)).await.is_err() {
            return;
        }
    }
}

pub(crate) const QUEUED: usize = 2;
