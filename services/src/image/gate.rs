//! [`Gate`]: checks each request for image content before and while it is answered, and counts the requests in progress.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use iroh_blobs::provider::events::{
    AbortReason, ConnectMode, EventMask, EventSender, ObserveMode, ProviderMessage, RequestMode,
    RequestUpdate, ThrottleMode,
};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::validate::{Word, hex};

/// Maximum number of concurrent requests of one peer.
pub(crate) const MAX_REQUESTS: usize = 64;

/// Checks requests for content and counts the requests in progress. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Gate(Arc<Mutex<Counts>>);

/// Number of requests in progress.
#[derive(Debug, Default)]
struct Counts {
    of_peer: BTreeMap<Word, usize>,
    of_hash: BTreeMap<Word, usize>,
    followed: BTreeMap<Word, usize>,
}

/// Decides whether a key may fetch a hash. The function may access files, so it is called on a blocking thread.
pub(super) type MayFetch = Arc<dyn Fn(&Word, &Word) -> bool + Send + Sync>;

impl Gate {
    /// Returns whether a peer is fetching the image.
    pub(super) fn is_serving(&self, hash: &Word) -> bool {
        self.lock().of_hash.contains_key(hash)
    }

    /// Returns whether a peer is about to fetch more pieces of the image.
    pub(super) fn is_followed(&self, hash: &Word) -> bool {
        self.lock().followed.contains_key(hash)
    }

    /// Registers a peer that fetches the image piece by piece, until the returned value is dropped.
    pub(super) fn follow(&self, hash: Word) -> Following {
        *self.lock().followed.entry(hash).or_default() += 1;
        Following {
            gate: self.clone(),
            hash,
        }
    }

    /// Starts checking requests. Requests are allowed if `may` returns `true`.
    ///
    /// Dropping the returned handle stops the checks, and new requests are refused.
    pub(super) fn begin(&self, may: MayFetch) -> (EventSender, AbortOnDropHandle<()>) {
        let mask = EventMask {
            connected: ConnectMode::Intercept,
            get: RequestMode::InterceptLog,
            get_many: RequestMode::Disabled,
            push: RequestMode::Disabled,
            observe: ObserveMode::Intercept,
            throttle: ThrottleMode::None,
        };
        let (sender, events) = EventSender::channel(EVENTS_QUEUED, mask);
        let task = tokio::spawn(self.clone().run(events, may));
        (sender, AbortOnDropHandle::new(task))
    }

    async fn run(self, mut events: mpsc::Receiver<ProviderMessage>, may: MayFetch) {
        // The number of entries is bounded by the number of connections, which the endpoint limits.
        let mut peers: BTreeMap<u64, Word> = BTreeMap::new();
        while let Some(event) = events.recv().await {
            match event {
                ProviderMessage::ClientConnected(event) => {
                    let key = event.inner.endpoint_id.map(|id| *id.as_bytes());
                    let answer = match key {
                        Some(key) => {
                            peers.insert(event.inner.connection_id, key);
                            Ok(())
                        }
                        None => Err(AbortReason::Permission),
                    };
                    // An error means that the connection is already closed.
                    let _ = event.tx.send(answer).await;
                }
                ProviderMessage::ConnectionClosed(event) => {
                    peers.remove(&event.inner.connection_id);
                }
                ProviderMessage::GetRequestReceived(event) => {
                    let request = &event.inner.request;
                    // Refuse requests for hash sequences: they would also return content whose hashes the peer has
                    // not requested explicitly.
                    let peer = peers.get(&event.inner.connection_id);
                    let peer = peer.filter(|_| request.ranges.is_blob());
                    let active = self.register(peer, *request.hash.as_bytes(), &may);
                    tokio::spawn(async move {
                        let active = match active {
                            Ok(active) => active,
                            Err(reason) => return drop(event.tx.send(Err(reason)).await),
                        };
                        if !active.is_permitted().await {
                            return drop(event.tx.send(Err(AbortReason::Permission)).await);
                        }
                        let _ = event.tx.send(Ok(())).await;
                        let mut updates = event.rx;
                        let mut checked_at = None;
                        // The channel closes when the request has ended. Dropping its receiver aborts the request.
                        while let Ok(Some(update)) = updates.recv().await {
                            let RequestUpdate::Progress(progress) = update else {
                                continue;
                            };
                            let sent = progress.end_offset;
                            if sent < *checked_at.get_or_insert(sent) + CHECK_BYTES {
                                continue;
                            }
                            checked_at = Some(sent);
                            if !active.is_permitted().await {
                                tracing::warn!(
                                    peer = hex(&active.peer),
                                    image = hex(&active.hash),
                                    "a request for an image was aborted, because the peer may not read it any more"
                                );
                                return;
                            }
                        }
                    });
                }
                ProviderMessage::ObserveRequestReceived(event) => {
                    // Nodes call `Locate` for this purpose.
                    let _ = event.tx.send(Err(AbortReason::Permission)).await;
                }
                _ => {}
            }
        }
    }

    fn register(
        &self,
        peer: Option<&Word>,
        hash: Word,
        may: &MayFetch,
    ) -> Result<ActiveRequest, AbortReason> {
        let peer = *peer.ok_or(AbortReason::Permission)?;
        let mut counts = self.lock();
        let of_peer = counts.of_peer.entry(peer).or_default();
        if *of_peer >= MAX_REQUESTS {
            return Err(AbortReason::RateLimited);
        }
        *of_peer += 1;
        *counts.of_hash.entry(hash).or_default() += 1;
        drop(counts);
        Ok(ActiveRequest {
            gate: self.clone(),
            may: Arc::clone(may),
            peer,
            hash,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request in progress.
struct ActiveRequest {
    gate: Gate,
    may: MayFetch,
    peer: Word,
    hash: Word,
}

impl ActiveRequest {
    async fn is_permitted(&self) -> bool {
        let (may, peer, hash) = (Arc::clone(&self.may), self.peer, self.hash);
        let permitted = tokio::task::spawn_blocking(move || may(&peer, &hash)).await;
        permitted.unwrap_or(false)
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut counts = self.gate.lock();
        decrement(&mut counts.of_peer, &self.peer);
        decrement(&mut counts.of_hash, &self.hash);
    }
}

/// A peer that fetches an image piece by piece.
pub(super) struct Following {
    gate: Gate,
    hash: Word,
}

impl Drop for Following {
    fn drop(&mut self) {
        decrement(&mut self.gate.lock().followed, &self.hash);
    }
}

/// Decrements a counter and removes it at zero.
pub(super) fn decrement(counts: &mut BTreeMap<Word, usize>, key: &Word) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

const EVENTS_QUEUED: usize = 64;
/// Number of sent bytes after which the permission of a request is checked again.
const CHECK_BYTES: u64 = 1 << 20;
