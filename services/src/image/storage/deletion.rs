//! Deletion of content from the blob store, and protection of content that is being transferred or shared.

use std::{fs, sync::Arc, time::Duration};

use blixard_rpc::{Result, Status};
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::{
    in_use::Held,
    store::{ImageStore, blocking, clear},
};
use crate::image::{gate::Following, validate::Word};

impl ImageStore {
    /// Prevents the deletion of content until the returned lock is dropped.
    pub(crate) async fn lock_deletion(&self) -> DeletionLock {
        let removing = Arc::clone(&self.0.removing);
        DeletionLock(Arc::new(removing.lock_owned().await))
    }

    /// Protects the content from deletion until the returned value is dropped.
    pub(crate) fn hold(&self, hash: Word) -> Held {
        *self.0.in_use.state().held.entry(hash).or_default() += 1;
        Held {
            in_use: self.0.in_use.clone(),
            hash,
        }
    }

    /// Returns whether this node is fetching the image or another node is fetching it from here.
    pub(crate) fn is_held(&self, hash: &Word) -> bool {
        self.0.in_use.is_held(hash) || self.0.gate.is_serving(hash)
    }

    /// Protects the image from eviction while another node fetches it piece by piece.
    pub(crate) fn follow(&self, hash: Word) -> Following {
        self.0.gate.follow(hash)
    }

    /// Registers a file that is read for sharing, or again after a restore, until the returned value is dropped.
    pub(crate) fn reading(&self) -> Reading {
        self.0.in_use.state().readings += 1;
        Reading(self.clone())
    }

    /// Returns how many reads for sharing have ended so far.
    pub(crate) fn ended_readings(&self) -> usize {
        self.0.in_use.state().ended_readings
    }

    /// Returns whether a file was being read for sharing at any time since [`ended_readings`](Self::ended_readings)
    /// returned this number.
    pub(crate) fn was_reading_since(&self, ended_readings: usize) -> bool {
        self.0.in_use.state().readings > ended_readings
    }

    /// Deletes a content, even if records refer to it.
    ///
    /// # Cancel safety
    ///
    /// See [`collect`](Self::collect).
    pub(crate) async fn delete(&self, deletion_lock: &DeletionLock, hash: Word) -> Result<()> {
        self.remove(deletion_lock, Some(hash)).await
    }

    /// Deletes the content of a transfer that has just ended.
    pub(crate) async fn discard(&self, deletion_lock: &DeletionLock, hash: Word) -> Result<()> {
        self.delete(deletion_lock, hash).await?;
        // When a partial content becomes idle, iroh-blobs syncs it and then writes its bitfield,
        // possibly after the deletion. A request for the same content waits for that write.
        let _ = self.store().observe(hash).await;
        let bitfield = self.0.paths.bitfield_path(&hash.into());
        blocking(move || drop(fs::remove_file(bitfield))).await
    }

    /// Deletes all content that is neither recorded nor in use.
    ///
    /// # Cancel safety
    ///
    /// A deletion that was started completes in the background, and other tasks cannot take the lock before it has
    /// completed.
    pub(crate) async fn collect(&self, deletion_lock: &DeletionLock) -> Result<()> {
        self.remove(deletion_lock, None).await
    }

    async fn remove(&self, deletion_lock: &DeletionLock, deleting: Option<Word>) -> Result<()> {
        let (deletion_lock, collect) = (
            DeletionLock(Arc::clone(&deletion_lock.0)),
            self.0.collect.clone(),
        );
        let in_use = self.0.in_use.clone();
        let collecting = tokio::spawn(async move {
            in_use.state().deleting = deleting;
            let (done, is_done) = oneshot::channel();
            let collected = async {
                collect.send(done).await.ok()?;
                let is_done = tokio::time::timeout(COLLECT_PATIENCE, is_done).await;
                is_done.ok()?.ok()
            };
            let collected = collected.await;
            // The same content may be fetched again later, and must then be protected as usual.
            in_use.state().deleting = None;
            drop(deletion_lock);
            collected
        });
        collecting.await.ok().flatten().ok_or_else(|| {
            Status::unavailable(
                "the deletion of image content has failed: check the log for errors and restart the daemon",
            )
        })
    }
}

/// Lock that prevents the deletion of content.
pub(crate) struct DeletionLock(Arc<OwnedMutexGuard<()>>);

/// File that is being read for sharing.
pub(crate) struct Reading(ImageStore);

impl Drop for Reading {
    fn drop(&mut self) {
        let mut state = self.0.0.in_use.state();
        state.ended_readings += 1;
        // A failed read may leave temporary files. Delete them as soon as no other read uses the folder.
        if state.readings == state.ended_readings {
            clear(&self.0.0.paths.temp_path);
        }
    }
}

/// Maximum duration of a deletion.
const COLLECT_PATIENCE: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::image::{config::ImageConfig, gate::Gate};

    #[tokio::test]
    async fn a_cancelled_deletion_leaves_no_content_marked_for_deletion() {
        let folder = format!("blixard-collect-{}", std::process::id());
        let folder = std::env::temp_dir().join(folder);
        let storage = ImageStore::open(ImageConfig::new(&folder), Gate::default());
        let storage = storage.await.unwrap();
        let deletion_lock = storage.lock_deletion().await;
        // Poll the future once and then drop it.
        assert!(
            storage
                .delete(&deletion_lock, [7; 32])
                .now_or_never()
                .is_none()
        );
        drop(deletion_lock);
        drop(storage.lock_deletion().await);
        assert_eq!(storage.0.in_use.state().deleting, None);
        storage.close().await;
        fs::remove_dir_all(folder).unwrap();
    }
}
