//! Work in the background: copies the files that were shared in place, repairs the store, and finds damage.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use blixard_rpc::{Code, Result, Status};
use iroh_blobs::Hash;

use super::{
    records::{Blob, Here, Known, Shared},
    stamp::Stamp,
    store::{ImageStore, blocking},
};
use crate::{
    disk,
    image::{
        messages::ImageState,
        transfer::local,
        validate::{self, Word, hex},
    },
};

impl ImageStore {
    /// Runs until the task is aborted.
    pub(super) async fn keep_up(self) {
        if let Err(status) = self.complete_index().await {
            tracing::warn!(%status, "the index of the images cannot be completed");
        }
        let mut readings = 0;
        loop {
            if let Err(status) = self.keep_up_once(&mut readings).await {
                tracing::debug!(%status, "the images were not checked");
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn keep_up_once(&self, readings: &mut usize) -> Result<()> {
        let storage = self.clone();
        let (touched, wanting) = blocking(move || {
            storage.0.config.trash.sweep();
            let known = storage.0.records.known();
            let touched = known
                .blobs
                .iter()
                .filter(|(hash, blob)| blob.is_owned() && storage.was_touched(hash, blob));
            let in_place = known
                .blobs
                .iter()
                .filter(|it| !it.1.files.is_empty())
                .map(|it| *it.0);
            let wanting = BTreeSet::from_iter(in_place.chain(storage.missing().into_keys()));
            (Vec::from_iter(touched.map(|it| *it.0)), wanting)
        })
        .await?;
        self.obstacles().retain(|hash, _| wanting.contains(hash));
        for hash in wanting {
            self.mend(hash).await;
        }
        for hash in touched {
            self.verify(hash).await?;
        }
        // A call that was cancelled may have left its copy.
        let ended = self.ended_readings();
        if std::mem::replace(readings, ended) != ended {
            self.collect(&self.lock_deletion().await).await?;
        }
        Ok(())
    }

    /// Tries to give the store its own copy of an image: from a file that was shared in place, or,
    /// if the image is in use, from the trash.
    pub(super) async fn mend(&self, hash: Word) {
        let mut rejected = self.0.mending.lock().await;
        let mended = async {
            let blob = self.0.records.known().blobs.get(&hash).cloned();
            for shared in blob.iter().flat_map(|it| &it.files) {
                if self.adopt(hash, shared.clone(), &mut rejected).await? {
                    return Ok(());
                }
            }
            match self.used().contains_key(&hex(&hash)) && !self.is_ready(hash).await? {
                true => self.revive(hash).await,
                false => Ok(()),
            }
        };
        match mended.await {
            Ok(()) => drop(self.obstacles().remove(&hash)),
            Err(status) => {
                if self.obstacles().insert(hash, status.clone()).is_none() {
                    tracing::warn!(hash = hex(&hash), %status, "the node cannot take its own copy of an image yet");
                }
            }
        }
    }

    /// Copies a file that was shared in place. Returns `false` if the file is gone or has other content.
    async fn adopt(
        &self,
        hash: Word,
        shared: Shared,
        rejected: &mut Vec<(Word, Stamp)>,
    ) -> Result<bool> {
        let (storage, file) = (self.clone(), shared.file.clone());
        let found = blocking(move || {
            let path = disk::find(&storage.0.config.images, &file).ok()?;
            let stamp = Stamp::of(&path).ok()?;
            Some((storage.check_room_for_copy(stamp.size_bytes()), path, stamp))
        });
        let Some((room, path, stamp)) = found.await?.filter(|it| !rejected.contains(&(hash, it.2)))
        else {
            return Ok(false);
        };
        room?;
        if stamp != shared.stamp && self.hash_of(path.clone()).await? != hash {
            rejected.push((hash, stamp));
            return Ok(false);
        }
        let _held = self
            .take_in(hash, path, |_| {})
            .await
            .inspect_err(|status| {
                rejected.extend((status.code() == Code::Aborted).then_some((hash, stamp)));
            })?;
        let edit = move |known: &mut Known| {
            let used_at = known.time_of_use();
            if let Some(blob) = known.blobs.get_mut(&hash) {
                (blob.files, blob.here, blob.used_at) = (Vec::new(), Here::All, used_at);
            }
            for name in known
                .names
                .values_mut()
                .filter(|it| it.shared && it.hash() == hash)
            {
                name.source = Some(Shared {
                    stamp,
                    ..shared.clone()
                });
            }
            Ok(())
        };
        self.0.records.change(edit).await?;
        tracing::info!(
            hash = hex(&hash),
            "the node has its own copy of an image that was shared in place"
        );
        Ok(true)
    }

    /// Reads the copies again that the index of the store lacks, for example after its file was moved away.
    async fn complete_index(&self) -> Result<()> {
        let known = self.0.records.known();
        for hash in known
            .blobs
            .iter()
            .filter(|it| it.1.is_owned())
            .map(|it| *it.0)
        {
            let is_indexed = self.store().has(Hash::from_bytes(hash)).await;
            if !is_indexed.map_err(|error| local(&error))? && self.verify(hash).await? {
                self.copy_in(hash, self.data_path(&hash), |_| {}).await?;
            }
        }
        Ok(())
    }

    /// Returns the images that are in use but not ready, with their users. Accesses files.
    fn missing(&self) -> BTreeMap<Word, Vec<String>> {
        let known = self.0.records.known();
        let is_ready = |hash: &Word| {
            known
                .blobs
                .get(hash)
                .is_some_and(|it| self.state_of(hash, it) == ImageState::Ready)
        };
        let used = self
            .used()
            .into_iter()
            .filter_map(|(hash, users)| Some((validate::hash(&hash).ok()?, users)));
        used.filter(|it| !is_ready(&it.0)).collect()
    }

    /// Describes each problem with its remedy. Accesses files.
    pub(crate) fn problems(&self) -> Vec<String> {
        let (known, obstacles) = (self.0.records.known(), self.obstacles().clone());
        let name = |hash: &Word| {
            known
                .names_of(hash)
                .next()
                .map_or_else(|| hex(hash), |it| it.0.clone())
        };
        let is_damaged =
            |(hash, blob): &(&Word, &Blob)| self.state_of(hash, blob) == ImageState::Changed;
        let mut problems = BTreeMap::new();
        for (hash, users) in self.missing() {
            problems.insert(
                hash,
                format!(
                    "the image {} of {} is not on this node: get it, or share it",
                    name(&hash),
                    users.join(", ")
                ),
            );
        }
        for (hash, _) in known.blobs.iter().filter(is_damaged) {
            problems.insert(
                *hash,
                format!(
                    "the image {} is damaged or gone: get it or share it again, or remove it",
                    name(hash)
                ),
            );
        }
        for (hash, status) in obstacles {
            problems.insert(hash, format!("the node has no copy of its own of the image {}, so leave its file unchanged: {}", name(&hash), status.message()));
        }
        problems.into_values().collect()
    }

    fn obstacles(&self) -> MutexGuard<'_, BTreeMap<Word, Status>> {
        self.0
            .obstacles
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

const INTERVAL: Duration = Duration::from_secs(5);
