//! Sharing of a file on this node as an image. The store gets a copy of the file.

use std::{
    fs::File,
    io::ErrorKind,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Instant,
};

use blixard_rpc::{Result, Status, Streaming};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    host::ImageHost,
    messages::{Done, ImageFormat, Progress, ShareEvent, ShareResponse},
    storage::{Name, Shared, Stamp, blocking, now},
    transfer::{HEADER_BYTES, Speed},
    validate,
};
use crate::disk::{self, qcow2::Qcow2};

/// Parameters of a call to `Share`, and the path of the file.
#[derive(Clone, Debug)]
pub(super) struct Sharing {
    pub(super) name: String,
    pub(super) file: String,
    pub(super) path: PathBuf,
    pub(super) format: ImageFormat,
    pub(super) readers: Vec<String>,
}

impl ImageHost {
    /// Returns whether the file is already shared with these parameters.
    async fn is_shared(&self, sharing: &Sharing, stamp: &Stamp) -> Result<bool> {
        let known = self.0.storage.records().known();
        let Some(record) = known.names.get(&sharing.name) else {
            return Ok(false);
        };
        record.check(&sharing.name, None, sharing.format)?;
        let is_source = record
            .source
            .as_ref()
            .is_some_and(|it| it.file == sharing.file && it.stamp == *stamp);
        Ok(record.readers == sharing.readers
            && is_source
            && self.0.storage.verify_again(record.hash()).await?)
    }

    /// Shares a file, unless it is already shared. Returns the stream of the call.
    pub(super) async fn share_image(&self, sharing: Sharing) -> Result<Streaming<ShareResponse>> {
        let begun = Instant::now();
        let (path, file) = (sharing.path.clone(), sharing.file.clone());
        let stamp = look_at(path, file, sharing.format).await?;
        if self.is_shared(&sharing, &stamp).await? {
            let event = ShareEvent::Done(self.done(sharing.name, false, begun).await?);
            return Ok(Streaming::new(stream::iter([Ok(ShareResponse { event })])));
        }
        let (path, file, format) = (sharing.path.clone(), sharing.file.clone(), sharing.format);
        blocking(move || check_usable(&path, &file, format)).await??;
        let (said, events) = mpsc::channel(EVENTS_QUEUED);
        let host = self.clone();
        let task = tokio::spawn(host.share_file(sharing, stamp, said, begun));
        let sharing = (events, Some(AbortOnDropHandle::new(task)));
        Ok(Streaming::new(stream::unfold(
            sharing,
            |(mut events, task)| async move {
                let mut task = task?;
                // The task has dropped its sender, so it has ended or is about to end.
                let (event, task) = match events.recv().await {
                    Some(event) => (Ok(event), Some(task)),
                    None => match (&mut task).await {
                        Ok(outcome) => (outcome.map(ShareEvent::Done), None),
                        Err(_) => (Err(Status::unavailable("the daemon is stopping")), None),
                    },
                };
                let item = event.map(|event| ShareResponse { event });
                Some((item, (events, task)))
            },
        )))
    }

    async fn share_file(
        self,
        sharing: Sharing,
        stamp: Stamp,
        said: mpsc::Sender<ShareEvent>,
        begun: Instant,
    ) -> Result<Done> {
        let storage = &self.0.storage;
        // The file is read twice, and each reading counts for half of the progress.
        let progress = |before_bytes: u64| {
            let (said, mut speed) = (said.clone(), Speed::default());
            move |read_bytes: u64| {
                if speed.is_due() {
                    let done_bytes = before_bytes.midpoint(read_bytes);
                    let progress = Progress {
                        done_bytes,
                        total_bytes: stamp.size_bytes(),
                        bytes_per_second: speed.now(read_bytes / 2),
                        sources: Vec::new(),
                    };
                    // Progress messages are dropped if the reader is too slow.
                    let _ = said.try_send(ShareEvent::Progress(progress));
                }
            }
        };
        let hash = storage.hash_with(sharing.path.clone(), progress(0)).await?;
        // A refusal should not have to wait for the copy.
        storage
            .records()
            .known()
            .check_name(&sharing.name, &hash, sharing.format)?;
        self.check_name(&sharing.name, &hash).await?;
        let held = storage
            .take_in(hash, sharing.path.clone(), progress(stamp.size_bytes()))
            .await?;
        let path = sharing.path.clone();
        if blocking(move || Stamp::of(&path)).await?.ok() != Some(stamp) {
            return Err(Status::aborted(format!(
                "the file {:?} was modified while it was read: share it again when no program writes to it",
                sharing.file
            )));
        }
        let record = Name {
            hash: Bytes::copy_from_slice(&hash),
            format: sharing.format,
            readers: sharing.readers,
            created_at: now(),
            shared: true,
            source: Some(Shared {
                file: sharing.file,
                stamp,
                path: String::new(),
            }),
        };
        let changed = storage.name(&held, sharing.name.clone(), record).await?;
        self.done(sharing.name, changed, begun).await
    }
}

/// Checks that a copy of a file would be a whole disk.
fn check_usable(path: &Path, name: &str, format: ImageFormat) -> Result<()> {
    if disk::is_written(path)? {
        return Err(Status::failed_precondition(format!(
            "a guest writes to the file {name:?}: stop its machine first"
        )));
    }
    if format != ImageFormat::Qcow2 {
        return Ok(());
    }
    Qcow2::open(path)
        .and_then(|it| it.check_complete())
        .map_err(|error| {
            Status::invalid_argument(match error.kind() {
                ErrorKind::UnexpectedEof => {
                    format!("the file {name:?} is truncated: copy or download it again")
                }
                _ => format!("the file {name:?} cannot be used: {error}"),
            })
        })
}

/// Checks the header of a file and returns its metadata. `name` is the name of the file in error messages.
pub(super) async fn look_at(path: PathBuf, name: String, format: ImageFormat) -> Result<Stamp> {
    blocking(move || {
        let failed =
            |error| Status::unavailable(format!("the file {name:?} cannot be read: {error}"));
        let mut header = vec![0; HEADER_BYTES as usize];
        let file = File::open(&path).map_err(failed)?;
        let length = file.read_at(&mut header, 0).map_err(failed)?;
        let stamp = Stamp::of(&path).map_err(failed)?;
        validate::header(&header[..length], stamp.size_bytes(), format)
            .map_err(|why| Status::invalid_argument(format!("the file {name:?} {why}")))?;
        Ok(stamp)
    })
    .await?
}

const EVENTS_QUEUED: usize = 4;
