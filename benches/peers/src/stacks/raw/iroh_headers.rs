//! Raw iroh with coalesced frames that are as long as they would be with the header of blixard-rpc. It shows the cost of the wire format.

use bytes::Bytes;

use super::{HEADER_BYTES, IrohInline, RawClient};
use crate::{
    Outcome,
    messages::data::SMALL_BYTES,
    net::Net,
    workloads::{Client, Stack},
};

pub(crate) struct IrohHeaders(IrohInline);

/// Adds [`PADDING_BYTES`] to small echoes.
#[derive(Clone)]
pub(crate) struct Padding(RawClient);

impl Stack for IrohHeaders {
    type Client = Padding;

    async fn start(net: Net) -> Outcome<Self> {
        IrohInline::start(net).await.map(Self)
    }

    async fn connect(&self) -> Outcome<Padding> {
        self.0.connect().await.map(Padding)
    }
}

impl Client for Padding {
    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        // A constant, because joining the payload and the padding would cost an allocation that a longer header does not need.
        let padded = PADDED.get(..payload.len() + PADDING_BYTES);
        let padded = padded.ok_or("the stack supports only small echoes")?;
        let mut answer = self.0.echo(Bytes::from_static(padded)).await?;
        answer.truncate(payload.len());
        Ok(answer)
    }

    async fn upload(&self, payload: Bytes) -> Outcome<u64> {
        self.0.upload(payload).await
    }

    async fn download(&self, bytes: u64) -> Outcome<Bytes> {
        self.0.download(bytes).await
    }
}

const PADDING_BYTES: usize = 24 - HEADER_BYTES;
const PADDED: &[u8] = &[7; SMALL_BYTES + PADDING_BYTES];
