//! [`InUse`]: content that is in use, and the garbage collector of the blob store, which keeps this content.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use iroh_blobs::{
    Hash,
    store::{GcConfig, ProtectCb, ProtectOutcome},
};
use tokio::{
    sync::{Mutex as AsyncMutex, mpsc, oneshot},
    time::Instant,
};

use super::records::{Here, Records};
use crate::image::{gate::decrement, validate::Word};

/// Minimum time for which an image is kept after [`ImageHost::file`](crate::image::ImageHost::file) has returned its path,
/// so that the caller can register as its user.
pub(crate) const STAYS_FOR: Duration = Duration::from_secs(60);

/// Content that is in use and protected from deletion, independent of the records. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct InUse(Arc<Mutex<State>>);

#[derive(Default)]
pub(super) struct State {
    /// Number of transfers that fetch each hash.
    pub(super) held: BTreeMap<Word, usize>,
    /// Content that is being deleted, even if records refer to it.
    pub(super) deleting: Option<Word>,
    /// Time of the last request for each file.
    pub(super) requested: BTreeMap<Word, Instant>,
    /// Time at which this node has last vouched for each content.
    pub(super) promised: BTreeMap<Word, Instant>,
    /// Number of reads of files for sharing that have started.
    pub(super) readings: usize,
    /// Number of these reads that have ended.
    pub(super) ended_readings: usize,
}

impl InUse {
    /// Protects the image for [`STAYS_FOR`], because a caller is about to use it.
    pub(crate) fn request(&self, hash: Word) {
        let mut state = self.state();
        state.requested.retain(|_, at| at.elapsed() < STAYS_FOR);
        state.requested.insert(hash, Instant::now());
    }

    /// Returns whether a caller has requested the image within the last [`STAYS_FOR`].
    pub(crate) fn was_requested(&self, hash: &Word) -> bool {
        let state = self.state();
        let requested = state.requested.get(hash);
        requested.is_some_and(|at| at.elapsed() < STAYS_FOR)
    }

    /// Returns whether another node may rely on this copy, because this node has just vouched for it.
    pub(super) fn is_promised(&self, hash: &Word) -> bool {
        self.state()
            .promised
            .get(hash)
            .is_some_and(|at| at.elapsed() < STAYS_FOR)
    }

    /// Returns whether the image is being fetched.
    pub(crate) fn is_held(&self, hash: &Word) -> bool {
        self.state().held.contains_key(hash)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Protection of a content that is being fetched.
pub(crate) struct Held {
    pub(super) in_use: InUse,
    pub(super) hash: Word,
}

impl Drop for Held {
    fn drop(&mut self) {
        decrement(&mut self.in_use.state().held, &self.hash);
    }
}

/// Returns a configuration that makes the garbage collector of the blob store run only on request.
///
/// The store calls the callback before each run, and deletes everything that the callback does not protect. The
/// callback waits for the next request, so no run starts without one. The store calls the callback again only after
/// the previous run has finished, so the callback then confirms the previous request.
pub(crate) fn collector(
    collected: mpsc::Receiver<oneshot::Sender<()>>,
    records: Records,
    in_use: InUse,
    closed: Arc<AtomicBool>,
) -> GcConfig {
    let requested = Arc::new(AsyncMutex::new((collected, None::<oneshot::Sender<()>>)));
    let protect: ProtectCb = Arc::new(move |protected: &mut HashSet<Hash>| {
        let (requested, records, closed) =
            (Arc::clone(&requested), records.clone(), Arc::clone(&closed));
        let in_use = in_use.clone();
        let protecting = async move {
            let mut requested = requested.lock().await;
            // The previous run has finished.
            if let Some(done) = requested.1.take() {
                let _ = done.send(());
            }
            let Some(done) = requested.0.recv().await else {
                if !closed.load(Ordering::SeqCst) {
                    std::future::pending::<()>().await;
                }
                // The store is closed. Its garbage collector notices this and stops.
                return ProtectOutcome::Continue;
            };
            requested.1 = Some(done);
            let state = in_use.state();
            let known = records.known();
            let kept = known.blobs.iter().filter(|(_, blob)| {
                // Content with a state from a newer version of the daemon is kept as well.
                blob.here != Here::Nothing
            });
            protected.extend(
                kept.map(|(hash, _)| hash)
                    .chain(state.held.keys())
                    .filter(|hash| state.deleting.as_ref() != Some(*hash))
                    .map(|hash| Hash::from_bytes(*hash)),
            );
            ProtectOutcome::Continue
        };
        Box::pin(protecting)
    });
    GcConfig {
        interval: Duration::ZERO,
        add_protected: Some(protect),
    }
}
