//! Continues an upload after an outage.

use std::{
    any::Any,
    future::pending,
    hash::Hash,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use crc32fast::Hasher;
use futures_util::{StreamExt as _, stream};
use tokio_util::sync::CancellationToken;

use super::{Streaming, resume::Attempts};
use crate::{
    message::{Result, Status},
    platform::lock,
};

impl<T: Hash + Send + 'static> Streaming<T> {
    /// Sends a stream, and continues it after an outage or a restart of the server. Returns the result of the last call.
    ///
    /// `source` opens the items from their beginning. `send` makes the call with a position, and with the items from there. If it fails
    /// with `UNAVAILABLE`, `stored` asks the server for its position, and the upload continues, with the back-off of
    /// [`resume`](Self::resume). A position counts bytes for a stream of [`Bytes`] or `Vec<u8>`, and items for other streams.
    ///
    /// The server must store each item at its position, and not at the end, because a call that was cut may still be running. The
    /// [guide](crate::guide::streams) has an example. To check that the source is unchanged, each attempt reads it from its
    /// beginning, and it is read once more before the server sees its end.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the source has changed, or if the server reports more than this upload has sent. Errors of
    /// the three functions other than `UNAVAILABLE` end the upload too.
    pub async fn upload<R, Opened, Stored, Sent>(
        mut source: impl FnMut() -> Opened,
        mut stored: impl FnMut() -> Stored,
        mut send: impl FnMut(u64, Self) -> Sent,
    ) -> Result<R>
    where
        Opened: Future<Output = Result<Self>>,
        Stored: Future<Output = Result<u64>>,
        Sent: Future<Output = Result<R>>,
    {
        let (mut earlier, mut attempts) = (Vec::<Mark>::new(), Attempts::default());
        loop {
            attempts.begin();
            let reached = Arc::new(Mutex::new(Some(Mark::default())));
            let attempt = async {
                let (from, sent) = (stored().await?, earlier.iter().map(|it| it.position).max());
                if from > sent.unwrap_or(0) {
                    return Err(Status::failed_precondition(format!(
                        "the server reports the position {from}, which this upload has not reached: give each upload a name of its own"
                    )));
                }
                let mut reading = Reading::new(source().await?, earlier.clone(), &reached);
                let first = reading.skip_to(from).await?;
                let [is_read, is_checked] = [(); 2].map(|()| CancellationToken::new());
                let state = (reading, is_read.clone(), is_checked.clone());
                let rest = stream::try_unfold(state, async |mut state| {
                    let item = state.0.next().await?;
                    if item.is_none() {
                        state.1.cancel();
                        state.2.cancelled().await;
                    }
                    Ok(item.map(|item| (item, state)))
                });
                let sent = send(from, Self::new(stream::iter(first.map(Ok)).chain(rest)));
                // The source may have changed during this reading. The server sees the end only after another one has confirmed it.
                let check = async {
                    is_read.cancelled().await;
                    let (whole, unused) = (
                        Vec::from_iter(*lock(&reached)),
                        Arc::new(Mutex::new(Some(Mark::default()))),
                    );
                    Reading::new(source().await?, whole, &unused)
                        .skip_to(u64::MAX)
                        .await?;
                    is_checked.cancel();
                    pending().await
                };
                tokio::select! {
                    biased;
                    result = sent => result,
                    failure = check => failure,
                }
            };
            let status = match attempt.await {
                Ok(result) => return Ok(result),
                Err(status) => status,
            };
            // This attempt has confirmed the marks that it has passed, and now stands for them.
            let own = lock(&reached).take().unwrap_or_default();
            earlier.retain(|mark| (mark.position, mark.is_end) > (own.position, own.is_end));
            earlier.push(own);
            attempts.wait_after(status).await?;
        }
    }
}

/// A beginning of the source that an attempt has read, and that the server may therefore have.
#[derive(Clone, Copy, Default)]
struct Mark {
    position: u64,
    checksum: u32,
    is_end: bool,
}

/// One reading of the source. It fails unless it passes the marks of all earlier ones.
struct Reading<T> {
    items: Streaming<T>,
    hasher: Hasher,
    position: u64,
    earlier: Vec<Mark>,
    /// `None` after the attempt has ended. Its call must then send nothing that the mark does not cover.
    reached: Arc<Mutex<Option<Mark>>>,
}

impl<T: Hash + Send + 'static> Reading<T> {
    fn new(items: Streaming<T>, earlier: Vec<Mark>, reached: &Arc<Mutex<Option<Mark>>>) -> Self {
        Self {
            items,
            hasher: Hasher::new(),
            position: 0,
            earlier,
            reached: Arc::clone(reached),
        }
    }

    async fn next(&mut self) -> Result<Option<T>> {
        let item = self.items.next().await.transpose()?;
        let (bytes, start) = (item.as_ref().and_then(|it| bytes_of(it)), self.position);
        let end = start + bytes.map_or_else(|| item.is_some().into(), |it| it.len() as u64);
        // Bytes may come in other parts than before, so a mark can lie within an item.
        let hashed_to = |position: u64| {
            let mut hasher = self.hasher.clone();
            match bytes {
                Some(bytes) => hasher.update(&bytes[..(position - start) as usize]),
                None => item.iter().for_each(|item| item.hash(&mut hasher)),
            }
            hasher
        };
        let differs = |mark: &Mark| match mark.position {
            position if position > end => item.is_none(),
            position if position < end && mark.is_end => true,
            position => position > start && hashed_to(position).finalize() != mark.checksum,
        };
        if self.earlier.iter().any(differs) {
            let why = "the source has changed since the upload began: begin a new upload";
            return Err(Status::failed_precondition(why));
        }
        (self.hasher, self.position) = (hashed_to(end), end);
        let mut reached = lock(&self.reached);
        *reached
            .as_mut()
            .ok_or_else(|| Status::cancelled("the attempt has ended"))? = Mark {
            position: end,
            checksum: self.hasher.clone().finalize(),
            is_end: item.is_none(),
        };
        Ok(item)
    }

    /// Skips what the server has. Returns the rest of a part of bytes that the server has only begun to store.
    async fn skip_to(&mut self, position: u64) -> Result<Option<T>> {
        while let missing @ 1.. = position - self.position
            && let Some(mut item) = self.next().await?
        {
            if self.position > position {
                let (any, stored): (&mut dyn Any, _) = (&mut item, missing as usize);
                drop(any.downcast_mut().map(|it| Bytes::split_to(it, stored)));
                drop(any.downcast_mut().map(|it| Vec::<u8>::drain(it, ..stored)));
                return Ok(Some(item));
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(None)
    }
}

fn bytes_of(item: &dyn Any) -> Option<&[u8]> {
    let bytes = item.downcast_ref::<Bytes>().map(AsRef::as_ref);
    bytes.or_else(|| item.downcast_ref::<Vec<u8>>().map(AsRef::as_ref))
}
