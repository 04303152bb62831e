//! Copies files into the store. The number of files that are read at once is limited, and each read ends with its caller.

use std::{path::PathBuf, time::Duration};

use blixard_rpc::{Result, Status};
use futures_util::StreamExt as _;
use iroh_blobs::{
    BlobFormat,
    api::{
        TempTag,
        blobs::{AddPathOptions, AddProgressItem, ImportMode},
    },
};

use super::{
    in_use::Held,
    records::{Blob, Here, Known, Name},
    store::{ImageStore, blocking},
};
use crate::{
    disk,
    image::{transfer::local, validate::Word},
};

impl ImageStore {
    /// Gives the store its own copy of a file with this hash, unless it has an intact one. The copy
    /// stays while the result exists. `progress` is called with the number of bytes copied so far.
    pub(crate) async fn take_in(
        &self,
        hash: Word,
        path: PathBuf,
        progress: impl FnMut(u64),
    ) -> Result<Held> {
        let held = {
            let _deletion_lock = self.lock_deletion().await;
            self.hold(hash)
        };
        if self.verify_again(hash).await? {
            return Ok(held);
        }
        let (storage, file) = (self.clone(), path.clone());
        blocking(move || storage.check_room_for_copy(file.metadata()?.len())).await??;
        if self
            .0
            .records
            .known()
            .blobs
            .get(&hash)
            .is_some_and(Blob::is_owned)
        {
            let deletion_lock = self.lock_deletion().await;
            // Another call may have repaired the content while this one has waited for the lock.
            if !self.is_ready(hash).await? {
                self.keep_damaged(hash).await?;
                self.delete(&deletion_lock, hash).await?;
            }
        }
        self.copy_in(hash, path, progress).await.map(|()| held)
    }

    /// Copies a file with this hash, and syncs the copy. The caller protects the content from deletion.
    pub(super) async fn copy_in(
        &self,
        hash: Word,
        path: PathBuf,
        progress: impl FnMut(u64),
    ) -> Result<()> {
        let _reading = self.reading();
        let tag = self.import(path.clone(), progress).await?;
        if *tag.hash().as_bytes() != hash {
            return Err(Status::aborted(
                "the file was modified while it was read: share it again when no program writes to it",
            ));
        }
        // A hole that the original has got since the copy would damage the copy, so its hash is compared again.
        let copy = self.data_path(&hash);
        let has_holes = blocking(move || disk::copy_holes(&path, &copy).unwrap_or(true)).await?;
        self.sync(hash).await?;
        self.store()
            .sync_db()
            .await
            .map_err(|error| local(&error))?;
        if has_holes && !self.is_whole(hash).await? {
            return Err(Status::aborted(
                "the file was modified while it was read: share it again when no program writes to it",
            ));
        }
        self.note_verified(hash).await
    }

    /// Records a name for content that was taken in. Returns whether users see a change.
    pub(crate) async fn name(&self, held: &Held, name: String, mut record: Name) -> Result<bool> {
        let (hash, path) = (held.hash, self.data_path(&held.hash));
        let _deletion_lock = self.lock_deletion().await;
        let size_bytes = blocking(move || path.metadata()).await??.len();
        let edit = move |known: &mut Known| {
            known.check_name(&name, &hash, record.format)?;
            record.created_at = known
                .names
                .get(&name)
                .map_or(record.created_at, |it| it.created_at);
            let is_new = known.names.insert(name, record.clone()) != Some(record);
            let used_at = known.time_of_use();
            let before = known.blobs.insert(
                hash,
                Blob {
                    size_bytes,
                    here: Here::All,
                    files: Vec::new(),
                    used_at,
                },
            );
            Ok(is_new || !before.is_some_and(|it| it.is_owned()))
        };
        self.0.records.change(edit).await
    }

    /// Copies a file into the store. The returned tag has the hash of the copy, and protects it from deletion.
    async fn import(&self, path: PathBuf, mut progress: impl FnMut(u64)) -> Result<TempTag> {
        let _place = self.0.reads.take().await;
        let options = AddPathOptions {
            path: std::path::absolute(path)?,
            format: BlobFormat::Raw,
            mode: ImportMode::Copy,
        };
        let added = self.store().blobs().add_path_with_opts(options);
        // The store stops reading when the stream is dropped.
        let mut items = std::pin::pin!(added.stream().await);
        while let Some(item) = items.next().await {
            match item {
                AddProgressItem::Done(tag) => return Ok(tag),
                AddProgressItem::Error(error) => return Err(local(&error)),
                AddProgressItem::OutboardProgress(bytes) => progress(bytes),
                _ => {}
            }
        }
        Err(Status::unavailable(
            "the store of images has stopped unexpectedly",
        ))
    }

    /// Reads a file, and returns its hash.
    pub(crate) async fn hash_of(&self, path: PathBuf) -> Result<Word> {
        self.hash_with(path, |_| {}).await
    }

    /// Like [`hash_of`](Self::hash_of), and calls `progress` with the number of bytes read so far.
    pub(crate) async fn hash_with(
        &self,
        path: PathBuf,
        mut progress: impl FnMut(u64) + Send + 'static,
    ) -> Result<Word> {
        let place = self.0.reads.take().await;
        // Modifications within the same clock tick would not change the timestamps of the file, so wait for the next tick.
        tokio::time::sleep(TICK).await;
        let (waits, _awaited) = tokio::sync::oneshot::channel::<()>();
        blocking(move || {
            let _place = place;
            let hashed = disk::hash(&path, |bytes| {
                progress(bytes);
                !waits.is_closed()
            });
            hashed.map(|it| it.1.into()).map_err(|error| {
                Status::unavailable(format!("{} cannot be read: {error}", path.display()))
            })
        })
        .await?
    }

    /// Returns whether the store's file has the complete content. Reads the whole file.
    pub(crate) async fn is_whole(&self, hash: Word) -> Result<bool> {
        Ok(self
            .hash_of(self.data_path(&hash))
            .await
            .is_ok_and(|it| it == hash))
    }
}

/// Longer than the resolution of file timestamps.
const TICK: Duration = Duration::from_millis(20);
