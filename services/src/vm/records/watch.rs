//! Published records: the current state of all machines, and the latest changes for clients that watch them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
};

use blixard_rpc::{Result, Status};
use tokio::sync::watch;

use super::record::Record;
use crate::vm::api::{VmEvent, VmMoved, WatchResponse};

/// Number of latest changes that are kept, and from which a client can continue to watch.
pub(crate) const MAX_CHANGES_KEPT: usize = 4096;
/// Current record of a machine, and every update of it. The channel is closed when the machine is gone.
pub(crate) type RecordReceiver = watch::Receiver<Arc<Record>>;

/// Published records, and the channel that wakes watchers.
pub(crate) struct Feed {
    pub(crate) published: Mutex<FeedState>,
    /// Version of the latest change. An update wakes the watchers.
    pub(crate) version: watch::Sender<u64>,
}

impl Feed {
    pub(crate) fn lock(&self) -> MutexGuard<'_, FeedState> {
        self.published.lock().expect("no holder panics")
    }
}

pub(crate) struct FeedState {
    pub(crate) records: BTreeMap<String, watch::Sender<Arc<Record>>>,
    /// Latest changes, ordered by version. Versions may have gaps, because a received machine can have a higher version than this node.
    pub(crate) changes: VecDeque<Update>,
    /// All changes after this version are available.
    pub(crate) known_after: u64,
    pub(crate) version: u64,
    /// Whether the records are closed, so that no more changes follow.
    pub(crate) closed: bool,
}

#[derive(Clone)]
pub(crate) struct Update {
    pub(crate) version: u64,
    pub(crate) what: UpdateKind,
}

#[derive(Clone)]
pub(crate) enum UpdateKind {
    Changed(Arc<Record>),
    Removed(String),
    Moved(VmMoved),
}

pub(crate) enum Item {
    Update(UpdateKind),
    Synced,
}

pub(crate) struct Watching {
    pub(crate) feed: Arc<Feed>,
    pub(crate) changed: watch::Receiver<u64>,
    pub(crate) ready: VecDeque<(u64, Item)>,
    /// Version up to which changes were returned.
    pub(crate) at: u64,
    pub(crate) over: bool,
}

impl Watching {
    pub(crate) async fn next(&mut self) -> Option<Result<WatchResponse>> {
        loop {
            if let Some((version, item)) = self.ready.pop_front() {
                let event = match item {
                    Item::Update(UpdateKind::Changed(record)) => {
                        VmEvent::Changed(Box::new(record.view()))
                    }
                    Item::Update(UpdateKind::Removed(name)) => VmEvent::Removed(name),
                    Item::Update(UpdateKind::Moved(moved)) => VmEvent::Moved(moved),
                    Item::Synced => VmEvent::Synced,
                };
                return Some(Ok(WatchResponse { version, event }));
            }
            if self.over {
                return None;
            }
            // Mark the current version as seen before reading. A change that is published after this line then wakes the call to `changed`
            // below, so that no change is missed.
            self.changed.borrow_and_update();
            let read = self.feed.lock().read(self.at);
            match read {
                Ok(updates) if !updates.is_empty() => {
                    self.at = updates[updates.len() - 1].version;
                    self.ready = updates
                        .into_iter()
                        .map(|update| (update.version, Item::Update(update.what)))
                        .collect();
                    continue;
                }
                Ok(_) => {}
                Err(status) => {
                    self.over = true;
                    return Some(Err(status));
                }
            }
            // This cannot fail: `self.feed` owns the sender.
            let _ = self.changed.changed().await;
        }
    }
}

impl FeedState {
    /// Checks that all changes after `version` are available.
    pub(crate) fn check(&self, version: u64) -> Result<()> {
        if version < self.known_after {
            return Err(Status::out_of_range(format!(
                "changes are available from version {} on, but not from {version}: watch again without a version, which lists all machines first",
                self.known_after
            )));
        }
        if version > self.version {
            return Err(Status::out_of_range(format!(
                "the latest version is {}, so {version} belongs to other records: watch again without a version, which lists all machines first",
                self.version
            )));
        }
        Ok(())
    }

    fn read(&self, after: u64) -> Result<Vec<Update>> {
        self.check(after)?;
        let first = self
            .changes
            .partition_point(|update| update.version <= after);
        let rest = self.changes.iter().skip(first).take(READ_BATCH);
        let updates: Vec<Update> = rest.cloned().collect();
        // The remaining changes are returned before the error.
        if updates.is_empty() && self.closed {
            return Err(stopped());
        }
        Ok(updates)
    }
}

pub(crate) fn stopped() -> Status {
    Status::unavailable("the node's machines are being shut down")
}

/// Number of changes that a watcher reads at a time.
const READ_BATCH: usize = 64;
