//! Compares the store's copies with their hashes. A result counts until the file changes, and only for a while, because disks decay.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use blixard_rpc::{Result, Status};
use tokio::time::Instant;

use super::{
    in_use::STAYS_FOR,
    records::Blob,
    store::{ImageStore, blocking},
    verdict::{Verdict, Verdicts, Version},
};
use crate::image::validate::{Word, hex};

impl ImageStore {
    /// Returns whether the store has an intact copy of its own. Reads the copy unless that is known.
    pub(crate) async fn verify(&self, hash: Word) -> Result<bool> {
        self.verify_unless(hash, |it, now| {
            it.version.content == now.content && it.at.elapsed() < TRUSTED_FOR
        })
        .await
    }

    /// Like [`verify`](Self::verify), for a caller that repairs the copy or is about to rely on it alone.
    pub(crate) async fn verify_again(&self, hash: Word) -> Result<bool> {
        self.verify_unless(hash, |it, now| {
            it.version == now && it.at.elapsed() < FRESH_FOR
        })
        .await
    }

    async fn verify_unless(
        &self,
        hash: Word,
        counts: fn(&Verdict, Version) -> bool,
    ) -> Result<bool> {
        if !self
            .0
            .records
            .known()
            .blobs
            .get(&hash)
            .is_some_and(Blob::is_owned)
        {
            return Ok(false);
        }
        let storage = self.clone();
        let Some(version) = blocking(move || storage.version(&hash)).await? else {
            return Ok(false);
        };
        let known = || {
            self.verdicts()
                .get(&hash)
                .filter(|it| counts(it, version))
                .map(|it| it.is_intact)
        };
        if let Some(is_intact) = known() {
            return Ok(is_intact);
        }
        // Machines that start at the same time share one reading.
        let _turn = self.0.verifying[usize::from(hash[0]) % self.0.verifying.len()]
            .lock()
            .await;
        if let Some(is_intact) = known() {
            return Ok(is_intact);
        }
        let is_intact = self.hash_of(self.data_path(&hash)).await? == hash;
        self.verdicts().insert(
            hash,
            Verdict {
                version,
                is_intact,
                at: Instant::now(),
            },
        );
        Ok(is_intact)
    }

    /// Notes that the copy was verified while it was written.
    pub(crate) async fn note_verified(&self, hash: Word) -> Result<()> {
        let storage = self.clone();
        let version = blocking(move || storage.version(&hash)).await?;
        let (known, mut verdicts) = (self.0.records.known(), self.verdicts());
        verdicts.retain(|it, _| known.blobs.contains_key(it) || self.0.in_use.is_held(it));
        verdicts.extend(version.map(|version| {
            (
                hash,
                Verdict {
                    version,
                    is_intact: true,
                    at: Instant::now(),
                },
            )
        }));
        Ok(())
    }

    /// Returns whether a copy is gone, or is known to differ from its hash. Accesses files.
    pub(super) fn is_damaged(&self, hash: &Word, blob: &Blob) -> bool {
        self.version(hash).is_none_or(|now| {
            now.content.1 != blob.size_bytes
                || self
                    .verdicts()
                    .get(hash)
                    .is_some_and(|it| it.version.content == now.content && !it.is_intact)
        })
    }

    /// Returns whether a program has written to a copy since its last use. Accesses files.
    pub(super) fn was_touched(&self, hash: &Word, blob: &Blob) -> bool {
        self.version(hash)
            .is_some_and(|it| it.content.2 > blob.used_at)
    }

    /// Verifies a copy for another node, and protects it from eviction for [`STAYS_FOR`].
    pub(crate) async fn promise(&self, hash: Word) -> Result<()> {
        let is_intact = self.verify_again(hash).await?;
        let _deletion_lock = self.lock_deletion().await;
        if !is_intact || !self.is_ready(hash).await? {
            return Err(Status::not_found(format!(
                "there is no intact copy of the image {} here",
                hex(&hash)
            )));
        }
        let promised = &mut self.0.in_use.state().promised;
        promised.retain(|_, at| at.elapsed() < STAYS_FOR);
        promised.insert(hash, Instant::now());
        Ok(())
    }

    fn version(&self, hash: &Word) -> Option<Version> {
        let file = fs::metadata(self.data_path(hash)).ok()?;
        Some(Version {
            content: (file.ino(), file.len(), file.modified().ok()?),
            status: (file.ctime(), file.ctime_nsec()),
        })
    }

    fn verdicts(&self) -> MutexGuard<'_, Verdicts> {
        self.0
            .verdicts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Time for which machines start from an unchanged copy without another reading.
const TRUSTED_FOR: Duration = Duration::from_secs(60 * 60);
/// The same for a repair, a backup or the promise to another node. One command may ask several times.
const FRESH_FOR: Duration = Duration::from_secs(10 * 60);
