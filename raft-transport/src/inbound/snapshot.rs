//! Incoming snapshot calls: chunks are written to a file, and the complete snapshot is given to the engine. An upload can span several
//! calls.

use std::{sync::Arc, time::Duration};

use blixard_rpc::{Result, Status, Streaming, call::Sender};
use blixard_services::raft::{SnapshotBegin, SnapshotEnd, SnapshotPart, SnapshotProgress};
use tokio::{
    sync::OwnedMutexGuard,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    class::Class,
    engine::Engine,
    platform::spawn,
    state::{IncomingSnapshot, PeerState, ReceivedData, TransportState, lock},
};

/// Returns the upload that the call continues, if it has the same snapshot id and size and can be resumed. Otherwise replaces the sender's
/// upload by a new one.
async fn find_or_create_upload(
    shared: &TransportState,
    sender: &PeerState,
    begin: &SnapshotBegin,
) -> Result<Arc<IncomingSnapshot>> {
    let known = lock(&sender.upload).clone();
    if let Some(known) = known
        && known.id == begin.id
        && known.total_bytes == begin.total_bytes
        && known.can_resume(begin.term)
    {
        return Ok(known);
    }
    let upload = Arc::new(
        IncomingSnapshot::new(&shared.config, &shared.snapshots, sender.id(), begin).await?,
    );
    let replaced = lock(&sender.upload).replace(Arc::clone(&upload));
    if let Some(replaced) = replaced {
        // Invalidates the call that still sends the replaced upload.
        replaced.begin();
    }
    Ok(upload)
}

/// One call that transfers a part of an upload.
pub(crate) struct SnapshotCall<E> {
    shared: Arc<TransportState>,
    engine: Arc<E>,
    sender: Arc<PeerState>,
    upload: Arc<IncomingSnapshot>,
    call: u64,
}

impl<E: Engine> SnapshotCall<E> {
    /// Starts or resumes an upload.
    ///
    /// # Errors
    /// Returns an error if the upload is invalid, or if its file cannot be created.
    pub(crate) async fn begin(
        shared: Arc<TransportState>,
        engine: Arc<E>,
        sender: Arc<PeerState>,
        begin: &SnapshotBegin,
    ) -> Result<Self> {
        let upload = find_or_create_upload(&shared, &sender, begin).await?;
        Ok(Self {
            shared,
            engine,
            sender,
            call: upload.begin(),
            upload,
        })
    }

    /// Receives the snapshot, reports the progress, and returns after the installation.
    pub(crate) async fn receive(
        &self,
        begin: SnapshotBegin,
        mut parts: Streaming<SnapshotPart>,
        progress: &Sender<SnapshotProgress>,
    ) -> Result<()> {
        let _cleanup = CleanupOnDrop(self);
        let offset = self.upload.received(self.call).await?.offset();
        progress.send(SnapshotProgress::Received(offset)).await?;
        let idle = self.shared.config.snapshot.idle_timeout;
        let mut part = next(&mut parts, idle).await?;
        loop {
            let known = self.shared.peer(self.sender.id());
            if !known.is_some_and(|known| Arc::ptr_eq(&known, &self.sender)) {
                return Err(Status::unavailable(
                    "the members have changed: start a new upload",
                ));
            }
            let received = self.upload.received(self.call).await?;
            match part {
                SnapshotPart::Begin(_) => {
                    return Err(Status::invalid_argument("an upload must begin only once"));
                }
                SnapshotPart::Chunk(chunk) => {
                    let bytes = chunk.data.len();
                    let write_chunk = async {
                        let offset =
                            ReceivedData::chunk(received, chunk, begin.total_bytes).await?;
                        self.sender.received(Class::Snapshot, 1, bytes);
                        progress.send(SnapshotProgress::Received(offset)).await
                    };
                    // The next part is received while this chunk is hashed and written. An error of the next part is reported after this
                    // chunk is acknowledged.
                    let next_part = async { Ok(next(&mut parts, idle).await) };
                    let ((), next_part) = tokio::try_join!(write_chunk, next_part)?;
                    part = next_part?;
                }
                SnapshotPart::End(end) => {
                    return self.install(received, &end, begin, progress).await;
                }
            }
        }
    }

    /// Gives the complete snapshot to the engine and sends its response.
    async fn install(
        &self,
        mut received: OwnedMutexGuard<ReceivedData>,
        end: &SnapshotEnd,
        begin: SnapshotBegin,
        progress: &Sender<SnapshotProgress>,
    ) -> Result<()> {
        let (term, total) = (begin.term, begin.total_bytes);
        if let Some(response) = received.installed(term) {
            let response = response.clone();
            return progress.send(SnapshotProgress::Installed(response)).await;
        }
        let snapshot = received.end(end, begin)?;
        let (engine, from) = (Arc::clone(&self.engine), self.sender.id());
        // A separate task completes the installation even if the caller has gone. A later call for the same snapshot receives the response.
        let mut installing = spawn(async move {
            let response = engine.snapshot(from, snapshot).await?;
            received.set_installed(term, response.clone());
            Ok::<_, Status>(response)
        });
        let mut keep_alive = interval(self.shared.config.snapshot.idle_timeout / 4);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                installed = &mut installing => {
                    let response = installed.map_err(|_| {
                        Status::internal("the engine panicked while it installed the snapshot")
                    })??;
                    return progress.send(SnapshotProgress::Installed(response)).await;
                }
                _ = keep_alive.tick() => {
                    progress.send(SnapshotProgress::Received(total)).await?;
                }
            }
        }
    }
}

/// Receives the next part.
async fn next(parts: &mut Streaming<SnapshotPart>, idle: Duration) -> Result<SnapshotPart> {
    match timeout(idle, parts.next()).await {
        Ok(Some(part)) => part,
        Ok(None) => Err(Status::cancelled(
            "the upload stream ended before the snapshot was complete",
        )),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "the upload has made no progress for {idle:?}"
        ))),
    }
}

/// Deletes an incomplete or installed upload after `keep_partial`, unless another call has used it in the meantime.
struct CleanupOnDrop<'a, E>(&'a SnapshotCall<E>);

impl<E> Drop for CleanupOnDrop<'_, E> {
    fn drop(&mut self) {
        let keep = self.0.shared.config.snapshot.keep_partial;
        let sender = Arc::downgrade(&self.0.sender);
        let upload = Arc::downgrade(&self.0.upload);
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        spawn(async move {
            sleep(keep).await;
            let (Some(sender), Some(upload)) = (sender.upgrade(), upload.upgrade()) else {
                return;
            };
            let is_idle = upload
                .last_activity()
                .is_some_and(|last_activity| last_activity.elapsed() >= keep);
            let mut slot = lock(&sender.upload);
            if is_idle
                && slot
                    .as_ref()
                    .is_some_and(|known| Arc::ptr_eq(known, &upload))
            {
                *slot = None;
            }
        });
    }
}
