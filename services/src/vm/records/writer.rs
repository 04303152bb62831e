//! [`Writer`]: the only task that changes the records.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use blixard_rpc::{Result, Status};
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    draft::{Answer, Draft},
    record::{CompletedRequest, ReceivedMachine, Record},
    store::{Changes, Loaded, Store},
    watch::{Feed, MAX_CHANGES_KEPT, RecordReceiver, Update, UpdateKind},
};
use crate::vm::api::VmMoved;

/// Time for which the response to a request with a request id is kept. It begins again when the daemon is restarted.
pub(crate) const REQUESTS_KEPT_FOR: Duration = Duration::from_secs(60 * 60);
/// Maximum number of request ids that are kept. Beyond that, the oldest are removed.
pub(crate) const MAX_REQUESTS_KEPT: usize = 10_000;
/// Maximum total size of the responses that are kept for request ids, in bytes. Beyond that, the oldest are removed.
pub(crate) const MAX_REQUESTS_KEPT_BYTES: usize = 8 << 20;

pub(crate) enum Edit {
    Apply(EditFn, oneshot::Sender<Result<Answer>>),
    /// Closes the file. The sender is dropped when the file is closed.
    Close(oneshot::Sender<()>),
}

pub(crate) type EditFn = Box<dyn FnOnce(&mut Draft<'_>) -> Result<Answer> + Send>;

/// The task that changes the records.
pub(crate) struct Writer {
    /// `None` during a commit.
    store: Option<Store>,
    records: BTreeMap<String, Record>,
    done: BTreeMap<String, CompletedRequest>,
    /// Machines that were received from other nodes, by migration.
    arrived: BTreeMap<String, ReceivedMachine>,
    /// Total size of the responses in `done`, in bytes.
    done_bytes: usize,
    /// Request ids, oldest first. The first time identifies the request. The second one, at which this daemon has seen the request first,
    /// is on a clock that does not jump.
    done_order: VecDeque<(SystemTime, Instant, String)>,
    version: u64,
    feed: Arc<Feed>,
    new_machines: mpsc::UnboundedSender<RecordReceiver>,
    /// Keys that a failed commit may nevertheless have written. The next commit writes their current values again.
    uncertain: UncertainKeys,
    /// Dropped after the file is closed, which wakes the caller of [`Records::close`](super::Records::close).
    closing: Option<oneshot::Sender<()>>,
}

/// Names of machines, request ids, and identifiers of migrations.
#[derive(Default)]
struct UncertainKeys {
    records: BTreeSet<String>,
    done: BTreeSet<String>,
    arrived: BTreeSet<String>,
}

impl Writer {
    pub(crate) fn new(
        store: Store,
        loaded: Loaded,
        feed: Arc<Feed>,
        new_machines: mpsc::UnboundedSender<RecordReceiver>,
    ) -> Self {
        let Loaded {
            records,
            done,
            arrived,
            version,
        } = loaded;
        let now = Instant::now();
        let done_at = done.iter().map(|(id, done)| (done.at, now, id.clone()));
        let mut order: Vec<_> = done_at.collect();
        order.sort();
        Self {
            store: Some(store),
            records,
            done_bytes: done.values().map(size).sum(),
            done,
            arrived,
            done_order: order.into(),
            version,
            feed,
            new_machines,
            uncertain: UncertainKeys::default(),
            closing: None,
        }
    }

    pub(crate) async fn run(mut self, edits: mpsc::Receiver<Edit>) {
        self.write(edits).await;
        self.feed.lock().closed = true;
        self.feed.version.send_modify(|_| {});
        let store = self.store.take();
        // The file is closed even if the result is lost.
        let _ = blocking(move || drop(store)).await;
    }

    /// Handles edits until the records are closed or all handles are dropped.
    async fn write(&mut self, mut edits: mpsc::Receiver<Edit>) {
        let mut batch = Vec::new();
        while edits.recv_many(&mut batch, BATCH).await > 0 {
            let mut close = None;
            let mut makes = Vec::with_capacity(batch.len());
            for edit in batch.drain(..) {
                match edit {
                    Edit::Apply(make, answer) => makes.push((make, answer)),
                    Edit::Close(done) => close = Some(done),
                }
            }
            self.make(makes).await;
            if close.is_some() {
                // Later edits are dropped with the channel, which their callers see as an error.
                self.closing = close;
                return;
            }
        }
    }

    /// Makes several edits in one commit. Edits that arrive during a commit are combined in the next one.
    async fn make(&mut self, edits: Vec<(EditFn, oneshot::Sender<Result<Answer>>)>) {
        let mut draft = Draft {
            records: &self.records,
            done: &self.done,
            arrived: &self.arrived,
            changes: Changes {
                version: self.version,
                ..Changes::default()
            },
            updates: Vec::new(),
            now: SystemTime::now(),
        };
        let mut answers = Vec::new();
        for (make, reply) in edits {
            let answer = make(&mut draft);
            answers.push((reply, answer));
        }
        let Draft {
            mut changes,
            updates,
            ..
        } = draft;
        if changes.records.is_empty() && changes.done.is_empty() && changes.arrived.is_empty() {
            for (reply, answer) in answers {
                // This fails if the caller has stopped waiting, here and below.
                let _ = reply.send(answer);
            }
            return;
        }
        self.forget(&mut changes, Instant::now());
        for name in &self.uncertain.records {
            let as_it_is = || self.records.get(name).cloned();
            changes.records.entry(name.clone()).or_insert_with(as_it_is);
        }
        for id in &self.uncertain.done {
            let as_it_is = || self.done.get(id).cloned();
            changes.done.entry(id.clone()).or_insert_with(as_it_is);
        }
        for id in &self.uncertain.arrived {
            let as_it_is = || self.arrived.get(id).cloned();
            changes.arrived.entry(id.clone()).or_insert_with(as_it_is);
        }
        let Some(mut store) = self.store.take() else {
            return;
        };
        let committed = blocking(move || {
            let committed = store.commit(&changes);
            (store, changes, committed)
        })
        .await;
        let Ok((store, changes, committed)) = committed else {
            return;
        };
        self.store = Some(store);
        if let Err(status) = committed {
            self.uncertain.records.extend(changes.records.into_keys());
            self.uncertain.done.extend(changes.done.into_keys());
            self.uncertain.arrived.extend(changes.arrived.into_keys());
            // Errors of single edits are replaced, too: an edit may have been refused because of another one that was not written.
            for (reply, _) in answers {
                let _ = reply.send(Err(status.clone()));
            }
            return;
        }
        self.uncertain = UncertainKeys::default();
        self.publish(changes, updates);
        for (reply, answer) in answers {
            let _ = reply.send(answer);
        }
    }

    /// Removes request ids that are too old or exceed the limits.
    pub(super) fn forget(&self, changes: &mut Changes, now: Instant) {
        let new = changes.done.len();
        let new_bytes: usize = changes.done.values().flatten().map(size).sum();
        let mut bytes = self.done_bytes + new_bytes;
        for (index, (_, seen, id)) in self.done_order.iter().enumerate() {
            let too_old = now.duration_since(*seen) > REQUESTS_KEPT_FOR;
            let fit = self.done_order.len() - index + new <= MAX_REQUESTS_KEPT
                && bytes <= MAX_REQUESTS_KEPT_BYTES;
            if !too_old && fit {
                break;
            }
            bytes -= self.done.get(id).map_or(0, size);
            changes.done.entry(id.clone()).or_insert(None);
        }
    }

    fn publish(&mut self, changes: Changes, updates: Vec<Update>) {
        self.version = changes.version;
        for (id, done) in changes.done {
            match done {
                Some(done) => {
                    let at = done.at;
                    self.done_bytes += size(&done);
                    match self.done.insert(id.clone(), done) {
                        Some(before) => self.done_bytes -= size(&before),
                        None => self.done_order.push_back((at, Instant::now(), id)),
                    }
                }
                None => {
                    let before = self.done.remove(&id);
                    self.done_bytes -= before.as_ref().map_or(0, size);
                }
            }
        }
        while let Some((at, _, id)) = self.done_order.front() {
            if self.done.get(id).is_some_and(|done| done.at == *at) {
                break;
            }
            self.done_order.pop_front();
        }
        for (id, arrived) in changes.arrived {
            match arrived {
                Some(arrived) => self.arrived.insert(id, arrived),
                None => self.arrived.remove(&id),
            };
        }
        let names = Vec::from_iter(changes.records.keys().cloned());
        for (name, record) in changes.records {
            match record {
                Some(record) => self.records.insert(name, record),
                None => self.records.remove(&name),
            };
        }
        {
            let mut published = self.feed.lock();
            for update in updates {
                match &update.what {
                    UpdateKind::Changed(record) => match published.records.get(&record.name) {
                        Some(sender) => {
                            sender.send_replace(Arc::clone(record));
                        }
                        None => {
                            let (sender, receiver) = watch::channel(Arc::clone(record));
                            let _ = self.new_machines.send(receiver);
                            published.records.insert(record.name.clone(), sender);
                        }
                    },
                    UpdateKind::Removed(name) | UpdateKind::Moved(VmMoved { name, .. }) => {
                        published.records.remove(name);
                    }
                }
                published.changes.push_back(update);
            }
            // New marks come without an update.
            for record in names.iter().filter_map(|it| self.records.get(it)) {
                if let Some(sender) = published
                    .records
                    .get(&record.name)
                    .filter(|it| it.borrow().marks != record.marks)
                {
                    sender.send_replace(Arc::new(record.clone()));
                }
            }
            while published.changes.len() > MAX_CHANGES_KEPT {
                if let Some(oldest) = published.changes.pop_front() {
                    published.known_after = oldest.version;
                }
            }
            published.version = self.version;
        }
        self.feed.version.send_replace(self.version);
    }
}

/// Returns the encoded size of a response in bytes, which is close to its size in memory.
pub(crate) fn size(done: &CompletedRequest) -> usize {
    crate::database::encode(done).map_or(0, |bytes| bytes.len())
}

/// Runs blocking work on a thread for blocking tasks.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal("a blocking task did not complete").with_source(error))
}

/// Maximum number of edits in one commit.
const BATCH: usize = 64;
