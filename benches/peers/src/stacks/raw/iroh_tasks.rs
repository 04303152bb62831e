//! Raw iroh with coalesced frames on one bidirectional stream, and one server task per call.

use bytes::{Bytes, BytesMut};
use iroh::endpoint::Connection;
use tokio::sync::mpsc;

use super::{Frames, Operation, RawClient, answer, iroh_lane};
use crate::{
    Outcome,
    net::{Net, Quic},
    workloads::Stack,
};

pub(crate) struct IrohTasks(Quic);

impl Stack for IrohTasks {
    type Client = RawClient;

    async fn start(net: Net) -> Outcome<Self> {
        Ok(Self(Quic::serve(net, b"raw/tasks", serve).await?))
    }

    async fn connect(&self) -> Outcome<Self::Client> {
        iroh_lane::open(&self.0.connect().await?).await
    }
}

/// Runs a task for each call, and one task that writes the responses.
async fn serve(connection: Connection) -> Outcome<()> {
    let (mut send, mut recv) = connection.accept_bi().await?;
    let (answers, mut to_write) = mpsc::unbounded_channel::<(u64, Operation, Bytes)>();
    tokio::spawn(async move {
        let (mut batch, mut out) = (Vec::new(), BytesMut::new());
        while to_write.recv_many(&mut batch, BATCH).await > 0 {
            for (call, operation, payload) in batch.drain(..) {
                answer(&mut out, call, operation, &payload);
            }
            send.write_chunk(out.split().freeze()).await?;
        }
        Outcome::Ok(())
    });
    let mut frames = Frames::default();
    while iroh_lane::fill(&mut frames, &mut recv).await? {
        while let Some(frame) = frames.next() {
            let answers = answers.clone();
            tokio::spawn(async move {
                // Sending fails only if the writer has stopped because the connection is closed.
                let _ = answers.send(frame);
            });
        }
    }
    Ok(())
}

/// Maximum number of responses in one write.
const BATCH: usize = 1024;
