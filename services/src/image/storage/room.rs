//! Disk space for fetched images, and for the copies of shared files.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use blixard_rpc::Result;

use super::{
    deletion::DeletionLock,
    eviction::{Cached, Room, evict},
    records::{Here, Known},
    store::{ImageStore, blocking},
};
use crate::disk_space::{check_room, free_bytes};
use crate::image::validate::{Word, hex};

/// Images of which another node has a verified copy, with the time until which that is certain.
pub(crate) type Spare = BTreeMap<Word, Instant>;

impl ImageStore {
    /// Returns the fetched images with their disk space. Accesses files.
    pub(crate) fn cached(&self) -> Result<Vec<Cached>> {
        let known = self.0.records.known();
        let users = (self.0.config.users)();
        let used: Option<BTreeSet<String>> =
            users.map(|users| users.into_iter().map(|(hash, _)| hash).collect());
        let shared = BTreeSet::from_iter(
            known
                .names
                .values()
                .filter(|it| it.shared)
                .map(|it| it.hash()),
        );
        let fetched = known
            .blobs
            .iter()
            .filter(|(hash, blob)| blob.files.is_empty() && !shared.contains(*hash));
        let cached = fetched.filter_map(|(hash, blob)| {
            let bytes = match blob.here {
                Here::All => blob.size_bytes,
                Here::Some if self.0.in_use.is_held(hash) => blob.size_bytes,
                Here::Some => self.on_disk(hash),
                _ => return None,
            };
            let is_used = used.as_ref().is_none_or(|used| used.contains(&hex(hash)));

            Some(Cached {
                hash: *hash,
                bytes,
                used_at: blob.used_at,
                stays: is_used
                    || self.0.in_use.was_requested(hash)
                    || self.0.in_use.is_promised(hash)
                    || self.is_held(hash)
                    || self.0.gate.is_followed(hash),
            })
        });
        Ok(cached.collect())
    }

    /// Chooses the images to evict for one of this size. A complete image needs the consent of `may_go`. Accesses files.
    pub(crate) fn plan_room(
        &self,
        hash: Word,
        size_bytes: u64,
        may_go: impl Fn(&Word) -> bool,
    ) -> Result<Vec<Word>> {
        let known = self.0.records.known();
        let mut cached = self.cached()?;
        cached.retain(|it| it.hash != hash);
        for it in &mut cached {
            it.stays |= known
                .blobs
                .get(&it.hash)
                .is_none_or(|blob| blob.here == Here::All)
                && !may_go(&it.hash);
        }
        // The remaining data of running transfers is not on disk yet, but needs space as well.
        let coming = known.blobs.iter().filter(|(of, blob)| {
            **of != hash && blob.here == Here::Some && self.0.in_use.is_held(of)
        });
        let coming: u64 = coming
            .map(|(of, blob)| blob.size_bytes.saturating_sub(self.on_disk(of)))
            .sum();
        let config = &self.0.config;
        let free = free_bytes(&config.folder)?;
        let room = Room {
            limit_bytes: config.max_cached_bytes,
            free_bytes: free
                .saturating_sub(config.keep_free_bytes)
                .saturating_sub(coming),
        };
        let needed = size_bytes.saturating_add(outboard_bytes(size_bytes));
        evict(&cached, room, needed, self.on_disk(&hash))
    }

    /// Makes room for an image of this size. Evicted images are deleted when the method returns.
    ///
    /// # Errors
    ///
    /// Returns `RESOURCE_EXHAUSTED` if there is not enough space. No image is deleted then.
    pub(crate) async fn make_room(
        &self,
        deletion_lock: &DeletionLock,
        hash: Word,
        size_bytes: u64,
        spare: Spare,
    ) -> Result<()> {
        let storage = self.clone();
        let may_go = move |it: &Word| spare.get(it).is_some_and(|until| Instant::now() < *until);
        let going = blocking(move || storage.plan_room(hash, size_bytes, may_go)).await??;
        if going.is_empty() {
            return Ok(());
        }
        for hash in &going {
            tracing::info!(
                hash = hex(hash),
                "an image was evicted to make room for another image"
            );
        }
        let evicted = going.clone();
        let edit = move |known: &mut Known| {
            for hash in &evicted {
                if let Some(blob) = known.blobs.get_mut(hash) {
                    blob.here = Here::Nothing;
                }
            }
            Ok(())
        };
        self.0.records.change(edit).await?;
        self.collect(deletion_lock).await
    }

    /// Checks whether the disk has enough space for the copy of a file of this size.
    pub(super) fn check_room_for_copy(&self, size_bytes: u64) -> Result<()> {
        let (config, needed) = (
            &self.0.config,
            size_bytes.saturating_add(outboard_bytes(size_bytes)),
        );
        check_room(
            &config.folder,
            "the copy of the image",
            needed,
            config.keep_free_bytes,
        )
    }
}

/// Returns the size of the hash tree (outboard) of an image: 64 bytes, a pair of hashes, for each pair of 16 KiB
/// blocks.
fn outboard_bytes(size_bytes: u64) -> u64 {
    size_bytes.div_ceil(16 << 10).saturating_sub(1) * 64
}
