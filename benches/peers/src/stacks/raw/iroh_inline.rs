//! Raw iroh with coalesced frames of many calls on one bidirectional stream. The server answers inline. This is the upper limit.

use bytes::BytesMut;
use iroh::endpoint::Connection;

use super::{Frames, RawClient, answer, iroh_lane};
use crate::{
    Outcome,
    net::{Net, Quic},
    workloads::Stack,
};

pub(crate) struct IrohInline(Quic);

impl Stack for IrohInline {
    type Client = RawClient;

    async fn start(net: Net) -> Outcome<Self> {
        Ok(Self(Quic::serve(net, b"raw/inline", serve).await?))
    }

    fn address(&self) -> Outcome<String> {
        Ok(serde_json::to_string(&self.0.server)?)
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.0.server = serde_json::from_str(address)?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<Self::Client> {
        iroh_lane::open(&self.0.connect().await?).await
    }
}

/// Answers all frames of a wake-up with one write.
async fn serve(connection: Connection) -> Outcome<()> {
    let (mut send, mut recv) = connection.accept_bi().await?;
    let (mut frames, mut out) = (Frames::default(), BytesMut::new());
    while iroh_lane::fill(&mut frames, &mut recv).await? {
        while let Some((call, asked, payload)) = frames.next() {
            answer(&mut out, call, asked, &payload);
        }
        if !out.is_empty() {
            send.write_chunk(out.split().freeze()).await?;
        }
    }
    Ok(())
}
