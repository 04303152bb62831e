//! [`Call`]: the `Receive` call from the view of the sending node.

use std::{pin::pin, time::Duration};

use blixard_rpc::{Context, Result, Status, Streaming, call::Sender};
use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    disks,
    limits::{DATA_BYTES, SILENCE_TIMEOUT, STILL_COPYING},
};
use crate::{
    disk::Places,
    vm::{
        api::{
            ReceiveRequest, ReceiveResponse, TransferAnswer, TransferDisk, TransferOffer,
            TransferPart, Vms as _, VmsClient,
        },
        backend::OwnDisk,
    },
};

/// The call by which a machine is sent. Dropping it ends the call, and the receiving node gives up.
pub(crate) struct Call {
    parts: Sender<ReceiveRequest>,
    pub(super) answers: Streaming<ReceiveResponse>,
}

impl Call {
    /// Offers a machine, and waits until the other node is ready to receive it.
    pub(crate) async fn offer(vms: &VmsClient, offer: TransferOffer) -> Result<Self> {
        let (parts, requests) = Streaming::strict_channel(PARTS_QUEUED);
        let part = TransferPart::Offer(offer);
        parts.send(ReceiveRequest { part }).await?;
        let late = |_| {
            Status::unavailable(format!(
                "the other node was not ready within {OFFER_TIMEOUT:?}"
            ))
        };
        let cx = Context::background();
        let answers = timeout(OFFER_TIMEOUT, vms.receive(&cx, requests)).await;
        let answers = answers.map_err(late)??;
        let mut call = Self { parts, answers };
        loop {
            match timeout(OFFER_TIMEOUT, call.answers.next())
                .await
                .map_err(late)?
            {
                Some(Ok(response)) if response.answer == TransferAnswer::Fetching => {}
                Some(Ok(response)) if response.answer == TransferAnswer::Ready => return Ok(call),
                other => return Err(unexpected_answer(other)),
            }
        }
    }

    /// Sends a disk when there is a free place for reading it.
    pub(crate) async fn disk(
        &mut self,
        disk: &OwnDisk,
        offered: TransferDisk,
        places: &Places,
    ) -> Result<()> {
        let mut taking = pin!(places.take());
        let place = loop {
            tokio::select! {
                place = &mut taking => break place,
                () = sleep(STILL_COPYING) => self.part(TransferPart::Copying).await?,
            }
        };
        self.part(TransferPart::Disk(offered)).await?;
        let (say, mut parts) = mpsc::channel(PARTS_QUEUED);
        let file = disk.file.clone();
        // The reading ends when the receiver of the parts is dropped, and the place is free after that.
        let reading = tokio::task::spawn_blocking(move || {
            let _place = place;
            disks::read(&file, &say)
        });
        while let Some(part) = parts.recv().await {
            self.part(part).await?;
        }
        let read = reading.await;
        read.map_err(|error| Status::internal("a disk was not read").with_source(error))?
    }

    /// Sends the next part.
    pub(crate) async fn part(&mut self, part: TransferPart) -> Result<()> {
        let sent = tokio::select! {
            sent = timeout(SILENCE_TIMEOUT, self.parts.send(ReceiveRequest { part })) => sent,
            answer = self.answers.next() => return Err(unexpected_answer(answer)),
        };
        match sent {
            Ok(Ok(())) => Ok(()),
            // The other node has ended the call. Its last answer contains the reason.
            Ok(Err(_)) => Err(unexpected_answer(self.answers.next().await)),
            Err(_) => Err(Status::unavailable(format!(
                "the other node accepted no data for {SILENCE_TIMEOUT:?}"
            ))),
        }
    }

    /// Sends everything that can be read from `from`.
    pub(crate) async fn pump(&mut self, mut from: impl AsyncRead + Unpin) -> Result<()> {
        loop {
            let mut data = BytesMut::with_capacity(DATA_BYTES);
            let read = tokio::select! {
                read = from.read_buf(&mut data) => read,
                answer = self.answers.next() => return Err(unexpected_answer(answer)),
            };
            match read {
                Ok(0) => return Ok(()),
                Ok(_) => self.part(TransferPart::Data(data.freeze())).await?,
                Err(error) => {
                    return Err(Status::unavailable(format!(
                        "the guest cannot be read from the hypervisor: {error}"
                    )));
                }
            }
        }
    }

    /// Waits for an answer, which must be `expected`.
    pub(crate) async fn answer(&mut self, expected: TransferAnswer) -> Result<()> {
        match self.answers.next().await {
            Some(Ok(response)) if response.answer == expected => Ok(()),
            other => Err(unexpected_answer(other)),
        }
    }
}

pub(crate) fn unexpected_answer(answer: Option<Result<ReceiveResponse>>) -> Status {
    match answer {
        Some(Err(status)) => status,
        Some(Ok(ReceiveResponse { answer })) => Status::internal(format!(
            "the other node sent the unexpected answer {answer:?}"
        )),
        None => Status::unavailable("the other node ended the call"),
    }
}

const PARTS_QUEUED: usize = 2;
/// Time that the other node has to prepare for the machine. While it fetches images or compares files, this is the maximum time between two
/// answers.
const OFFER_TIMEOUT: Duration = Duration::from_secs(120);
