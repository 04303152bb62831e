//! Deletion of content from the blob store, and protection of content that is being transferred or shared.

use std::{collections::HashSet, fs, path::Path, sync::Arc, time::Duration};

use blixard_rpc::{Result, Status};
use futures_util::future::join_all;
use iroh_blobs::{Hash, api::blobs::BlobStatus};
use tokio::{
    sync::{OwnedMutexGuard, oneshot},
    time::{sleep, timeout},
};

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
        let deletion_lock = DeletionLock(Arc::clone(&deletion_lock.0));
        let storage = self.clone();
        let collecting = tokio::spawn(async move {
            let in_use = &storage.0.in_use;
            in_use.state().deleting = deleting;
            let collected = timeout(COLLECT_PATIENCE, storage.run_collector()).await;
            // The same content may be fetched again later, and must then be protected as usual.
            in_use.state().deleting = None;
            drop(deletion_lock);
            collected.ok()?
        });
        collecting.await.ok().flatten().ok_or_else(|| {
            Status::unavailable(
                "the deletion of image content has failed: check the log for errors and restart the daemon",
            )
        })
    }

    /// Runs the garbage collector, and removes what the blob store keeps of the deleted content.
    ///
    /// iroh-blobs has a task for each content with open requests, and a deletion bypasses that task.
    /// The task still reports the deleted pieces, and writes their bitfield when it ends.
    async fn run_collector(&self) -> Option<()> {
        let mut deleted = self.stored().await?;
        let (done, is_done) = oneshot::channel();
        self.0.collect.send(done).await.ok()?;
        is_done.await.ok()?;
        let kept = self.stored().await?;
        deleted.retain(|hash| !kept.contains(hash));
        // After a timeout, the next transfer, deletion or start removes the bitfield.
        self.forget(deleted, READER_PATIENCE).await;
        Some(())
    }

    /// Ensures that a new transfer finds no pieces of a deleted copy of its content.
    pub(crate) async fn check_forgotten(&self, hash: Word) -> Result<()> {
        if self.forget([hash.into()].into(), COLLECT_PATIENCE).await {
            return Ok(());
        }
        Err(Status::aborted(
            "a deleted copy of the image is still being read: get it again later",
        ))
    }

    /// Waits for the tasks of deleted contents, and removes their bitfields. Returns whether all
    /// tasks have ended in time.
    async fn forget(&self, hashes: HashSet<Hash>, patience: Duration) -> bool {
        let ended = join_all(hashes.into_iter().map(|hash| self.task_ended(hash)));
        let is_in_time = timeout(patience, ended).await.is_ok();
        let folder = self.0.paths.data_path.clone();
        let removed = blocking(move || remove_orphaned_bitfields(&folder)).await;
        is_in_time && removed.is_ok()
    }

    async fn stored(&self) -> Option<HashSet<Hash>> {
        let hashes = self.store().list().hashes().await.ok()?;
        Some(hashes.into_iter().collect())
    }

    /// Waits until the task of a deleted content has ended, or the content was added again.
    ///
    /// The store has no event for this. Only a new task reports no pieces, and it starts after the
    /// old task has written its bitfield.
    async fn task_ended(&self, hash: Hash) {
        let store = self.store();
        while matches!(store.status(hash).await, Ok(BlobStatus::NotFound))
            && store.observe(hash).await.is_ok_and(|it| !it.is_empty())
        {
            sleep(READER_POLL).await;
        }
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

/// Removes bitfields without content. If the same image were fetched again and the node crashed, such
/// a file would claim pieces that have not arrived.
fn remove_orphaned_bitfields(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_bitfield = path.extension().is_some_and(|it| it == "bitfield");
        if is_bitfield && !path.with_extension("data").exists() {
            // The next deletion tries again.
            let _ = fs::remove_file(path);
        }
    }
}

/// Maximum time that a deletion waits for open requests. A peer that stops reading must not hold it up.
const READER_PATIENCE: Duration = Duration::from_secs(5);

/// Time between two checks for open requests.
const READER_POLL: Duration = Duration::from_millis(10);

/// Maximum duration of a deletion.
const COLLECT_PATIENCE: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use futures_util::{FutureExt as _, StreamExt as _};
    use iroh_blobs::{
        protocol::{ChunkRanges, ChunkRangesExt as _},
        store::mem::MemStore,
    };

    use super::*;
    use crate::image::{config::ImageConfig, gate::Gate};

    async fn open(name: &str) -> (ImageStore, PathBuf) {
        let folder = std::env::temp_dir().join(format!("blixard-{name}-{}", std::process::id()));
        let storage = ImageStore::open(ImageConfig::new(&folder), Gate::default());
        (storage.await.unwrap(), folder)
    }

    /// Stores the first half of a content, as an interrupted transfer does.
    async fn add_half(storage: &ImageStore, byte: u8) -> Hash {
        let source = MemStore::new();
        let hash = source.add_bytes(vec![byte; 128 << 10]).await.unwrap().hash;
        let half = ChunkRanges::bytes(..64_u64 << 10);
        let data = source.export_bao(hash, half.clone()).bao_to_vec().await;
        let added = storage.store().import_bao_bytes(hash, half, data.unwrap());
        added.await.unwrap();
        hash
    }

    #[tokio::test]
    async fn a_request_that_ends_after_the_deletion_leaves_no_bitfield() {
        let (storage, folder) = open("bitfield").await;
        let paths = &storage.0.paths;
        for is_named in [true, false] {
            let hash = add_half(&storage, is_named.into()).await;
            let mut request = Box::pin(storage.store().observe(hash).stream().await.unwrap());
            assert!(!request.next().await.unwrap().is_empty());
            let lock = storage.lock_deletion().await;
            let deletion = async {
                let named = is_named.then(|| *hash.as_bytes());
                storage.remove(&lock, named).await.unwrap();
                storage.store().observe(hash).await.unwrap()
            };
            let (pieces, ()) = tokio::join!(deletion, async {
                while paths.data_path(&hash).exists() {
                    sleep(READER_POLL).await;
                }
                sleep(20 * READER_POLL).await;
                drop(request);
            });
            storage.store().wait_idle().await.unwrap();
            let left: Vec<_> = fs::read_dir(&paths.data_path).unwrap().collect();
            assert!(left.is_empty(), "{left:?}");
            assert!(pieces.is_empty(), "a new transfer would skip {pieces:?}");
        }
        storage.close().await;
        fs::remove_dir_all(folder).unwrap();
    }

    #[tokio::test]
    async fn a_stalled_request_holds_up_a_new_transfer_but_not_the_deletion() {
        let (storage, folder) = open("stalled").await;
        let (store, hash) = (storage.store(), add_half(&storage, 1).await);
        let mut request = Box::pin(store.observe(hash).stream().await.unwrap());
        request.next().await.unwrap();
        let lock = storage.lock_deletion().await;
        storage.collect(&lock).await.unwrap();
        let check = || storage.check_forgotten(*hash.as_bytes());
        assert!(timeout(20 * READER_POLL, check()).await.is_err());

        drop(request);
        store.wait_idle().await.unwrap();
        let bitfield = storage.0.paths.bitfield_path(&hash);
        assert!(bitfield.exists(), "iroh-blobs no longer writes it late");
        check().await.unwrap();
        assert!(!bitfield.exists());
        storage.close().await;
        fs::remove_dir_all(folder).unwrap();
    }

    #[tokio::test]
    async fn only_bitfields_without_content_are_removed() {
        let (storage, folder) = open("orphans").await;
        let partial = add_half(&storage, 1).await;
        let _held = storage.hold(*partial.as_bytes());
        storage.store().wait_idle().await.unwrap();
        let [kept, orphan] =
            [partial, Hash::new("gone")].map(|it| storage.0.paths.bitfield_path(&it));
        fs::copy(&kept, &orphan).unwrap();
        storage
            .collect(&storage.lock_deletion().await)
            .await
            .unwrap();
        assert!(kept.exists() && !orphan.exists());
        storage.close().await;
        fs::remove_dir_all(folder).unwrap();
    }

    #[tokio::test]
    async fn a_cancelled_deletion_leaves_no_content_marked_for_deletion() {
        let (storage, folder) = open("collect").await;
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
