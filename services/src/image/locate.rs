//! Implementation of `Locate`, which tells other nodes about the pieces and the holders of an image.

use std::{
    sync::{PoisonError, Weak},
    time::{Duration, Instant},
};

use blixard_rpc::{Result, Streaming};
use bytes::Bytes;
use futures_util::stream;
use tokio::{sync::watch, time::timeout};

use super::{
    gate::Following,
    host::ImageHost,
    messages::{LocateResponse, Provider},
    storage::{Here, blocking},
    validate::{self, Word},
};

/// State of a `Locate` stream: a node that receives information about an image.
struct Listener {
    host: ImageHost,
    key: Word,
    hash: Word,
    /// Addresses of the node, if it wants other nodes to know them.
    getting: Option<Provider>,
    news: watch::Receiver<()>,
    said: Option<LocateResponse>,
    /// Protects the image from eviction while the stream is open.
    _following: Following,
}

impl ImageHost {
    /// Checks whether the node with this key may read the image with this hash: whether it has the required role, and is among the readers
    /// of the image. Pass this function to `HostConfig::readers`, so that no node can read other images by sending a machine.
    ///
    /// # Errors
    ///
    /// Returns `PERMISSION_DENIED` if the node may not read the image, and `NOT_FOUND` if there is no such image here.
    pub async fn check_reader(&self, key: [u8; 32], hash: &str) -> Result<()> {
        let hash = validate::hash(hash)?;
        let may = self.0.may.clone();
        blocking(move || may.read(&key, &hash)).await?
    }

    /// Returns a stream with the state of an image, now and after each change.
    pub(super) async fn locate_image(
        &self,
        key: Word,
        hash: Word,
        getting: Option<Provider>,
    ) -> Result<Streaming<LocateResponse>> {
        let mut listener = Listener {
            host: self.clone(),
            key,
            hash,
            getting,
            news: self.0.news.subscribe(),
            said: None,
            _following: self.0.storage.follow(hash),
        };
        // Wait for the first message, so that a caller without permission gets an error instead of a stream.
        let first = listener.next().await?;
        let rest = stream::try_unfold(listener, |mut listener| async {
            let next = listener.next().await?;
            Ok(Some((next, listener)))
        });
        let first = stream::iter([Ok(first)]);
        Ok(Streaming::new(futures_util::StreamExt::chain(first, rest)).until_shutdown())
    }

    async fn parts(
        &self,
        key: Word,
        hash: Word,
        getting: Option<Provider>,
    ) -> Result<LocateResponse> {
        let job = self.jobs().get(&hash).and_then(Weak::upgrade);
        let (may, coming) = (self.0.may.clone(), job.is_some());
        let readers = blocking(move || may.ask(&key, &hash, coming)).await??;
        let now = Instant::now();
        let others = {
            let holders = &self.0.holders;
            let mut holders = holders.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(provider) = getting
                && holders.heard(hash, key, provider, now)
            {
                self.0.news.send_replace(());
            }
            holders.others(&hash, &key, now)
        };
        let known = self.0.storage.records().known();
        let blob = known.blobs.get(&hash);
        let complete = blob.is_some_and(|blob| blob.here == Here::All);
        let mut said = LocateResponse {
            size_bytes: blob.map_or(0, |blob| blob.size_bytes),
            complete,
            readers,
            others,
            ..LocateResponse::default()
        };
        if let Some(parts) = job.and_then(|job| job.parts()).filter(|_| !complete) {
            said.size_bytes = parts.pieces.size_bytes;
            said.piece_bytes = parts.pieces.piece_bytes;
            said.pieces = Bytes::copy_from_slice(parts.here.bytes());
            said.coming = Bytes::copy_from_slice(parts.coming.bytes());
        }
        Ok(said)
    }
}

impl Listener {
    /// Waits for new information.
    async fn next(&mut self) -> Result<LocateResponse> {
        loop {
            if self.said.is_some() {
                tokio::time::sleep(SAY_EVERY).await;
                // Check regularly whether the node still has permission and whether the image still exists, even
                // without news.
                let _ = timeout(LOOK_EVERY, self.news.changed()).await;
            }
            self.news.borrow_and_update();
            let parts = self.host.parts(self.key, self.hash, self.getting.clone());
            let parts = parts.await?;
            if self.said.as_ref() != Some(&parts) {
                self.said = Some(parts.clone());
                return Ok(parts);
            }
        }
    }
}

/// Minimum interval between two messages of a stream.
const SAY_EVERY: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_secs(60);
