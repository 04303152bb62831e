//! [`Records`]: the handle through which tasks read and change the records.
//!
//! Readers only see changes that are on disk.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, Status, Streaming};
use futures_util::stream;
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    draft::{Answer, Draft},
    marks::Marks,
    record::{ReceivedMachine, Record},
    request::ChangeRequest,
    store::{Loaded, Store},
    watch::{Feed, FeedState, Item, RecordReceiver, UpdateKind, Watching, stopped},
    writer::{Edit, EditFn, Writer, blocking},
};
use crate::vm::{
    api::{
        Change, DesiredState, Migration, MigrationPhase, Reason, Vm, VmMoved, VmState,
        WatchResponse,
    },
    machine::{Observation, Request},
};

/// Maximum number of machines on a node.
pub(crate) const MAX_MACHINES: usize = 10_000;
/// Maximum number of received machines whose sending node has not confirmed yet that it removed them.
pub(crate) const MAX_ARRIVED: usize = 10_000;

/// Reads and changes the records. Clones are handles of the same records.
#[derive(Clone)]
pub(crate) struct Records {
    edits: mpsc::Sender<Edit>,
    feed: Arc<Feed>,
    /// Memory in bytes that all machines together may use.
    memory_bytes: u64,
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records")
            .field("version", &self.feed.lock().version)
            .finish_non_exhaustive()
    }
}

impl Records {
    /// Opens the database and starts the writer. Sends a receiver to `new_machines` for every machine that exists or is created later, so
    /// that a keeper can be started for it.
    pub(crate) async fn open(
        path: std::path::PathBuf,
        memory_bytes: u64,
        new_machines: mpsc::UnboundedSender<RecordReceiver>,
    ) -> Result<Self> {
        let (store, loaded) = blocking(move || Store::open(&path)).await??;
        let (mut records, writer, edits) = Self::new(store, loaded, new_machines);
        records.memory_bytes = memory_bytes;
        tokio::spawn(writer.run(edits));
        Ok(records)
    }

    fn new(
        store: Store,
        loaded: Loaded,
        new_machines: mpsc::UnboundedSender<RecordReceiver>,
    ) -> (Self, Writer, mpsc::Receiver<Edit>) {
        let mut records = BTreeMap::new();
        for (name, record) in &loaded.records {
            let (sender, receiver) = watch::channel(Arc::new(record.clone()));
            // This fails if the host is already closed. No keeper is needed then.
            let _ = new_machines.send(receiver);
            records.insert(name.clone(), sender);
        }
        let feed = Arc::new(Feed {
            published: Mutex::new(FeedState {
                records,
                changes: VecDeque::new(),
                known_after: loaded.version,
                version: loaded.version,
                closed: false,
            }),
            version: watch::Sender::new(loaded.version),
        });
        let writer = Writer::new(store, loaded, Arc::clone(&feed), new_machines);
        let (edits, receiver) = mpsc::channel(EDITS_QUEUED);
        let records = Self {
            edits,
            feed,
            memory_bytes: u64::MAX,
        };
        (records, writer, receiver)
    }

    /// Makes a change that a client requested. A change with a request id is made once, and a change with an expected version only at that
    /// version.
    ///
    /// `edit` gets the machine, if it exists, and returns the changed machine, or `None` to leave it unchanged. If `edit` fails, nothing
    /// changes.
    pub(crate) async fn change(
        &self,
        name: &str,
        change: Change,
        content: &str,
        edit: impl FnOnce(Option<&Record>, SystemTime) -> Result<Option<Record>> + Send + 'static,
    ) -> Result<Answer> {
        let request = ChangeRequest::new(name, change, content)?;
        let memory_bytes = self.memory_bytes;
        self.edit(Box::new(move |draft| {
            if let Some(answer) = request.previous_answer(draft)? {
                return Ok(answer);
            }
            let name = &request.name;
            let record = draft.get(name);
            let edited = edit(record.as_ref(), draft.now)?;
            if edited.is_some() && record.is_none() {
                if request.change.if_version.is_some() {
                    return Err(Status::aborted(format!(
                        "there is no machine {name}, so it has no version: create it without an expected version"
                    )));
                }
                if draft.machines() >= MAX_MACHINES {
                    return Err(too_many());
                }
            }
            let begins = |edited: &&Record| {
                edited.needs_memory() && !record.as_ref().is_some_and(Record::needs_memory)
            };
            if let Some(edited) = edited.as_ref().filter(begins) {
                draft.has_memory(edited, memory_bytes)?;
            }
            let answer = match (edited, record) {
                (Some(edited), _) => (draft.put(edited), true),
                (None, Some(record)) => (record.view(), false),
                (None, None) => return Err(missing(name)),
            };
            request.remember(draft, &answer);
            Ok(answer)
        }))
        .await
    }

    /// Returns the result of a snapshot request that was carried out before, or `None` if it has to be carried out.
    pub(crate) async fn previous_result(&self, request: &ChangeRequest) -> Result<Option<bool>> {
        let request = request.clone();
        let (tell, mut told) = oneshot::channel();
        let looked = self.edit(Box::new(move |draft| {
            let before = request.previous_answer(draft)?;
            // This fails if the caller has stopped waiting.
            let _ = tell.send(before.as_ref().map(|(_, changed)| *changed));
            let as_it_is = || {
                draft
                    .get(&request.name)
                    .map(|record| (record.view(), false))
            };
            before
                .or_else(as_it_is)
                .ok_or_else(|| missing(&request.name))
        }));
        looked.await?;
        told.try_recv().map_err(|_| stopped())
    }

    /// Records that a snapshot request was carried out, so that a retry with the same request id does not repeat it. Retries until the
    /// record is on disk.
    ///
    /// If `is_another` is set, the machine was restored to another state and gets a new version.
    pub(crate) async fn record_result(
        &self,
        of: &Record,
        request: ChangeRequest,
        changed: bool,
        is_another: bool,
    ) {
        self.retry_edit(of, move |draft, record| {
            let vm = match is_another {
                true => draft.put(record.clone()),
                false => record.view(),
            };
            request.remember(draft, &(vm, changed));
            changed
        })
        .await;
    }

    /// Records an observation of a machine. Retries until the record is on disk. Does nothing if the machine was deleted or replaced by
    /// another one with the same name. Returns whether the record has changed.
    pub(crate) async fn observe(
        &self,
        of: &Record,
        edit: impl Fn(&mut Record, SystemTime) -> bool + Send + Sync + 'static,
    ) -> bool {
        let edit = Arc::new(edit);
        self.retry_edit(of, move |draft, record| {
            let mut edited = record.clone();
            let changed = edit(&mut edited, draft.now);
            if changed {
                draft.put(edited);
            }
            changed
        })
        .await
    }

    /// Records that the process of a machine ended with a reboot of the node, and starts the machine if it should run. Both changes are in
    /// one commit, so that another power failure cannot separate them.
    pub(crate) async fn start_after_reboot(&self, of: &Record, reason: Reason) {
        let memory_bytes = self.memory_bytes;
        self.retry_edit(of, move |draft, record| {
            let mut record = record.clone();
            let (policy, now) = (record.recovery, draft.now);
            let should_run = record.life.desired == DesiredState::Running;
            let gone = Observation::Gone(reason.clone());
            if !record.life.observe(gone, policy.as_ref(), now) {
                return false;
            }
            let mut starts = should_run && record.life.state == VmState::Failed;
            // The node may have less memory than before.
            if starts && let Err(status) = draft.has_memory(&record, memory_bytes) {
                starts = false;
                record.life.recover_at = None;
                record.life.reason = Some(Reason {
                    cause: reason.cause,
                    message: format!("{}; {}", reason.message, status.message()),
                });
            }
            record.tidy();
            draft.put(record.clone());
            if starts && record.life.request(Request::Start, now).is_ok() {
                record.life.reason = Some(Reason {
                    cause: reason.cause,
                    message: "it was running when the node was rebooted".to_owned(),
                });
                draft.put(record);
            }
            true
        })
        .await;
    }

    /// Removes the record of a machine. Retries until the removal is on disk.
    pub(crate) async fn remove(&self, of: &Record) {
        self.retry_edit(of, |draft, record| {
            draft.remove(record, UpdateKind::Removed(record.name.clone()));
            true
        })
        .await;
    }

    /// Removes the record of a machine that another node owns now. Retries until the removal is on disk.
    pub(crate) async fn moved(&self, of: &Record, moved: VmMoved) {
        self.retry_edit(of, move |draft, record| {
            draft.remove(record, UpdateKind::Moved(moved.clone()));
            true
        })
        .await;
    }

    /// Records an observation of a machine, without retries.
    pub(crate) async fn observe_once(
        &self,
        of: &Record,
        edit: impl FnOnce(&mut Record, SystemTime) -> bool + Send + 'static,
    ) -> Result<()> {
        let (name, uuid) = (of.name.clone(), of.uuid.clone());
        let made = self.edit(Box::new(move |draft| match draft.get(&name) {
            Some(mut record) if record.uuid == uuid => {
                let changed = edit(&mut record, draft.now);
                if changed {
                    draft.put(record.clone());
                }
                Ok((record.view(), changed))
            }
            _ => Err(missing(&name)),
        }));
        made.await.map(drop)
    }

    /// Stores new marks, unless the record has changed since it was read. Clients see no marks, so the machine keeps its version.
    pub(crate) async fn mark(&self, of: &Record, marks: Marks) -> Result<()> {
        let mut record = of.clone();
        let made = self.edit(Box::new(move |draft| {
            let answer = (record.view(), false);
            if draft.get(&record.name).as_ref() == Some(&record) {
                record.disks = record.disks.max(marks.disks.len() as u32);
                (record.marks, record.edition) = (marks, record.edition.max(1));
                draft
                    .changes
                    .records
                    .insert(record.name.clone(), Some(record));
            }
            Ok(answer)
        }));
        made.await.map(drop)
    }

    /// Creates the record of a machine that another node is about to send. `permitted` checks immediately before the commit whether that
    /// node still may do so.
    pub(crate) async fn receive(
        &self,
        sent: Record,
        migration: Migration,
        permitted: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let memory_bytes = self.memory_bytes;
        let made = self.edit(Box::new(move |draft| {
            permitted()?;
            if let Some(known) = draft.get(&sent.name) {
                return Err(Status::already_exists(format!(
                    "the receiving node already has a machine {}, with the UUID {}: delete it first if it is not needed",
                    sent.name, known.uuid
                )));
            }
            if let Some(known) = draft.all().find(|known| known.uuid == sent.uuid) {
                return Err(Status::already_exists(format!(
                    "the receiving node already has this machine, with the name {}",
                    known.name
                )));
            }
            if draft.machines() >= MAX_MACHINES {
                return Err(too_many());
            }
            if draft.arrived.len() >= MAX_ARRIVED {
                return Err(Status::resource_exhausted(format!(
                    "for {MAX_ARRIVED} machines on that node, the previous nodes have not confirmed that they removed them: make those nodes available again"
                )));
            }
            let record = Record::receiving(sent, migration, draft.now);
            if record.needs_memory() {
                draft.has_memory(&record, memory_bytes)?;
            }
            draft.pass(record.version);
            Ok((draft.put(record), true))
        }));
        made.await.map(drop)
    }

    /// Records that this node owns a received machine, with the latest state from the sending node. `permitted` checks immediately before
    /// the commit whether that node still may send machines.
    pub(crate) async fn received(
        &self,
        of: &Record,
        sent: Record,
        migration: Migration,
        permitted: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (name, uuid) = (of.name.clone(), of.uuid.clone());
        let made = self.edit(Box::new(move |draft| {
            permitted()?;
            let known = draft.get(&name).filter(|known| {
                let under_way = known.life.migration.as_ref();
                known.uuid == uuid && under_way.is_some_and(|it| it.id == migration.id)
            });
            let now = draft.now;
            let version = sent.version;
            let received = known.and_then(|known| known.received(sent, now));
            let record = received.ok_or_else(|| {
                Status::aborted(
                    "the migration has ended, and the sending node still owns the machine",
                )
            })?;
            draft.pass(version);
            let arrived = ReceivedMachine {
                name,
                uuid,
                at: now,
                node: migration.node,
            };
            draft.changes.arrived.insert(migration.id, Some(arrived));
            Ok((draft.put(record), true))
        }));
        made.await.map(drop)
    }

    /// Ends a migration to this node. Returns whether this node owns the machine.
    pub(crate) async fn end_migration(
        &self,
        name: String,
        migration: String,
        from: String,
        forget: bool,
    ) -> Result<bool> {
        let (tell, mut told) = oneshot::channel();
        let made = self.edit(Box::new(move |draft| {
            let arrived = draft.arrived(&migration);
            let has_it = arrived.is_some();
            // This fails if the caller has stopped waiting.
            let _ = tell.send(has_it);
            if let Some(arrived) = arrived.filter(|_| forget) {
                // If the result were forgotten too early, the sending node could continue to run the machine as well.
                if !arrived.node.is_empty() && arrived.node != from {
                    return Err(Status::permission_denied(format!(
                        "{name} was sent by another node, and only that node can end the migration"
                    )));
                }
                draft.changes.arrived.insert(migration, None);
                // This error does not discard the change to `arrived`. It is returned because there may be no machine to return.
                return Err(missing(&name));
            }
            let known = draft.get(&name).filter(|_| !has_it);
            let Some(mut record) = known else {
                return Err(missing(&name));
            };
            let under_way = record.life.migration.as_ref();
            let under_way = under_way.filter(|it| it.id == migration);
            let ends = under_way.is_some_and(|it| it.phase == MigrationPhase::Receiving);
            if ends && under_way.is_some_and(|it| it.node != from) {
                return Err(Status::permission_denied(format!(
                    "{name} is being sent by another node, and only that node can end the migration"
                )));
            }
            let now = draft.now;
            let why = "the node that sent it has ended the migration".to_owned();
            if ends
                && record
                    .life
                    .observe(Observation::NotReceived(why), None, now)
            {
                return Ok((draft.put(record), true));
            }
            Err(missing(&name))
        }));
        match made.await {
            Err(status) if status.code() != blixard_rpc::Code::NotFound => Err(status),
            _ => told.try_recv().map_err(|_| stopped()),
        }
    }

    async fn retry_edit(
        &self,
        of: &Record,
        edit: impl Fn(&mut Draft<'_>, &Record) -> bool + Clone + Send + 'static,
    ) -> bool {
        loop {
            let (name, uuid, edit) = (of.name.clone(), of.uuid.clone(), edit.clone());
            let made = self
                .edit(Box::new(move |draft| match draft.get(&name) {
                    Some(record) if record.uuid == uuid => {
                        let changed = edit(draft, &record);
                        Ok((record.view(), changed))
                    }
                    _ => Err(missing(&name)),
                }))
                .await;
            match made {
                Err(status) if status.code() != blixard_rpc::Code::NotFound => {
                    tracing::warn!(machine = %of.name, %status, "an observation of a machine cannot be recorded yet");
                    tokio::time::sleep(RETRY).await;
                }
                made => return made.is_ok_and(|(_, changed)| changed),
            }
        }
    }

    pub(super) async fn edit(&self, make: EditFn) -> Result<Answer> {
        let (answer, answered) = oneshot::channel();
        let edit = Edit::Apply(make, answer);
        self.edits.send(edit).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }

    /// Stops making changes. Returns after the last change is on disk and the file is closed.
    pub(crate) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        if self.edits.send(Edit::Close(done)).await.is_ok() {
            // The sender is dropped when the file is closed.
            let _ = closed.await;
        }
    }

    /// Returns a machine.
    pub(crate) fn get(&self, name: &str) -> Result<Arc<Record>> {
        let published = self.feed.lock();
        let record = published.records.get(name).ok_or_else(|| missing(name))?;
        Ok(Arc::clone(&record.borrow()))
    }

    /// Returns the memory in bytes that all machines together may use, and how much of it is in use.
    pub(crate) fn memory(&self) -> (u64, u64) {
        let all = self.all();
        let taking = all.iter().filter(|record| record.needs_memory());
        (
            self.memory_bytes,
            taking.map(|record| record.spec.memory_bytes).sum(),
        )
    }

    /// Returns all machines.
    pub(crate) fn all(&self) -> Vec<Arc<Record>> {
        let published = self.feed.lock();
        let records = published.records.values();
        records.map(|it| Arc::clone(&it.borrow())).collect()
    }

    /// Returns up to `limit` machines, sorted by name and starting at `from`, the name of the next machine, and the version of this list.
    pub(crate) fn list(&self, from: &str, limit: usize) -> (Vec<Vm>, String, u64) {
        let published = self.feed.lock();
        let mut rest = published.records.range(from.to_owned()..);
        let page = rest.by_ref().take(limit).map(|(_, it)| it.borrow().view());
        let page = page.collect();
        let next = rest.next().map(|(name, _)| name.clone());
        (page, next.unwrap_or_default(), published.version)
    }

    /// Returns a stream of all machines followed by every change, or of the changes after a version.
    pub(crate) fn watch(&self, from: Option<u64>) -> Result<Streaming<WatchResponse>> {
        let mut ready = VecDeque::new();
        let mut at = 0;
        {
            let published = self.feed.lock();
            match from {
                None => {
                    at = published.version;
                    let items = published.records.values().map(|record| {
                        // The initial list is sorted by name, not by version. A client that was interrupted within the list must start
                        // again, so these items have version 0.
                        (
                            0,
                            Item::Update(UpdateKind::Changed(Arc::clone(&record.borrow()))),
                        )
                    });
                    ready.extend(items);
                    ready.push_back((at, Item::Synced));
                }
                Some(from) => {
                    at = from.max(at);
                    published.check(at)?;
                }
            }
        }
        let watching = Watching {
            feed: Arc::clone(&self.feed),
            changed: self.feed.version.subscribe(),
            ready,
            at,
            over: false,
        };
        Ok(
            Streaming::new(stream::unfold(watching, |mut watching| async {
                let item = watching.next().await?;
                Some((item, watching))
            }))
            .until_shutdown(),
        )
    }
}

fn too_many() -> Status {
    Status::resource_exhausted(format!(
        "that node has {MAX_MACHINES} machines: delete one first"
    ))
}

pub(crate) fn missing(name: &str) -> Status {
    Status::not_found(format!(
        "this node has no machine {name}: check the name, or create the machine"
    ))
}

const EDITS_QUEUED: usize = 256;
const RETRY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::PathBuf,
        sync::atomic::{AtomicU32, Ordering},
        time::Instant,
    };

    use blixard_rpc::Code;

    use super::{
        super::{
            store::Changes,
            writer::{MAX_REQUESTS_KEPT_BYTES, REQUESTS_KEPT_FOR, size},
        },
        *,
    };
    use crate::vm::api::{MigrationMode, VmSpec};

    /// A temporary file, removed when dropped.
    struct File(PathBuf);

    impl File {
        fn new() -> Self {
            static NEXT: AtomicU32 = AtomicU32::new(0);
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let name = format!("blixard-records-{}-{number}", std::process::id());
            let path = std::env::temp_dir().join(name);
            let _ = fs::remove_file(&path);
            Self(path)
        }

        async fn open(&self) -> Records {
            let new_machines = mpsc::unbounded_channel().0;
            Records::open(self.0.clone(), u64::MAX, new_machines)
                .await
                .unwrap()
        }
    }

    impl Drop for File {
        fn drop(&mut self) {
            let _ = fs::remove_file(&self.0);
        }
    }

    async fn create(records: &Records, name: &str, change: Change) -> Result<Answer> {
        let named = name.to_owned();
        let make = move |record: Option<&Record>, now| {
            let new = Record::new(named, VmSpec::default(), now);
            Ok(record.is_none().then_some(new))
        };
        records.change(name, change, "create", make).await
    }

    fn names(records: &Records) -> Vec<String> {
        let (vms, ..) = records.list("", 100);
        vms.into_iter().map(|vm| vm.name).collect()
    }

    /// A commit that is reported as failed may be on disk. The rejected change must not reappear.
    #[tokio::test]
    async fn a_failed_change_does_not_reappear() {
        let file = File::new();
        let (mut store, loaded) = Store::open(&file.0).unwrap();
        store.in_doubt = true;
        let (records, writer, edits) = Records::new(store, loaded, mpsc::unbounded_channel().0);
        let writer = tokio::spawn(writer.run(edits));
        let refused = create(&records, "ghost", Change::id("1")).await;
        assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
        assert_eq!(names(&records), [""; 0]);
        create(&records, "a", Change::id("2")).await.unwrap();
        records.close().await;
        writer.await.unwrap();

        let records = file.open().await;
        assert_eq!(names(&records), ["a"]);
        // The same request can be made again.
        let (_, changed) = create(&records, "ghost", Change::id("1")).await.unwrap();
        assert!(changed);
        records.close().await;
    }

    /// The sending node of a migration would delete or resume its machine because of a result that was never written.
    #[tokio::test]
    async fn no_edit_of_a_failed_commit_has_a_result() {
        let file = File::new();
        let (mut store, loaded) = Store::open(&file.0).unwrap();
        store.in_doubt = true;
        let (records, writer, edits) = Records::new(store, loaded, mpsc::unbounded_channel().0);
        let writer = tokio::spawn(writer.run(edits));
        let end = || records.end_migration("a".into(), "1".into(), "sender".into(), false);
        // Both are in one commit, because the writer starts when they wait.
        let (refused, ended) = tokio::join!(create(&records, "b", Change::default()), end());
        assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
        assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
        assert!(!end().await.unwrap());
        records.close().await;
        writer.await.unwrap();
    }

    /// The total size of the responses is limited, and the oldest are removed first.
    #[tokio::test]
    async fn stored_responses_are_limited_in_size() {
        let file = File::new();
        let records = file.open().await;
        let long = 256 << 10;
        let spec = VmSpec {
            kernel: Some(crate::vm::KernelBoot {
                command_line: "x".repeat(long),
                ..Default::default()
            }),
            ..VmSpec::default()
        };
        let all = MAX_REQUESTS_KEPT_BYTES / long + 8;
        for number in 0..all {
            let (name, spec) = (format!("m{number}"), spec.clone());
            let make = move |record: Option<&Record>, now| {
                let new = Record::new(name, spec, now);
                Ok(record.is_none().then_some(new))
            };
            let change = Change::id(format!("{number}"));
            let name = format!("m{number}");
            let made = records.change(&name, change, "create", make).await;
            assert!(made.unwrap().1);
        }
        records.close().await;
        let (_, loaded) = Store::open(&file.0).unwrap();
        let bytes: usize = loaded.done.values().map(size).sum();
        assert!(bytes <= MAX_REQUESTS_KEPT_BYTES, "{bytes}");
        assert!(bytes > MAX_REQUESTS_KEPT_BYTES - 2 * long, "{bytes}");
        assert!(!loaded.done.contains_key("0"));
        assert!(loaded.done.contains_key(&format!("{}", all - 1)));
    }

    /// A request would be carried out twice if its response were removed too early.
    #[tokio::test]
    async fn a_changed_clock_does_not_remove_responses() {
        let hours = Duration::from_secs(5 * 3600);
        for changed_at in [SystemTime::now() - hours, SystemTime::now() + hours] {
            let file = File::new();
            let records = file.open().await;
            create(&records, "a", Change::id("1")).await.unwrap();
            records.close().await;
            let (mut store, mut loaded) = Store::open(&file.0).unwrap();
            loaded.done.get_mut("1").unwrap().at = changed_at;
            let done = loaded.done.clone().into_iter();
            let changes = Changes {
                done: done.map(|(id, done)| (id, Some(done))).collect(),
                version: loaded.version,
                ..Changes::default()
            };
            store.commit(&changes).unwrap();
            let (_, writer, _) = Records::new(store, loaded, mpsc::unbounded_channel().0);
            let removed = |after| {
                let mut changes = Changes::default();
                writer.forget(&mut changes, Instant::now() + after);
                changes.done.len()
            };
            assert_eq!(
                [removed(Duration::ZERO), removed(REQUESTS_KEPT_FOR)],
                [0, 1]
            );
        }
    }

    #[tokio::test]
    async fn watchers_see_that_the_records_are_closed() {
        let file = File::new();
        let records = file.open().await;
        let mut events = records.watch(None).unwrap();
        create(&records, "a", Change::default()).await.unwrap();
        records.close().await;
        let mut last = None;
        while let Some(item) = events.next().await {
            last = Some(item);
        }
        let status = last.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        let late = create(&records, "b", Change::default()).await;
        assert_eq!(late.unwrap_err().code(), Code::Unavailable);
    }

    /// A sending node that has not removed its machine yet would continue to run it if this node forgot the migration.
    #[tokio::test]
    async fn only_the_sending_node_can_end_the_record_of_a_migration() {
        let file = File::new();
        let records = file.open().await;
        let end = |name: &str, from: &str, forget| {
            let (name, from) = (name.to_owned(), from.to_owned());
            records.end_migration(name.clone(), name, from, forget)
        };
        // The sender of the second machine is unknown.
        for (name, node) in [("a", "sender"), ("b", "")] {
            let sent = Record::new(name.into(), VmSpec::default(), SystemTime::now());
            let migration = Migration {
                id: name.into(),
                node: node.into(),
                mode: MigrationMode::Cold,
                ..Migration::default()
            };
            let place = records.receive(sent.clone(), migration.clone(), || Ok(()));
            place.await.unwrap();
            let received = records.received(&sent, sent.clone(), migration, || Ok(()));
            received.await.unwrap();
        }
        for from in ["another", ""] {
            let refused = end("a", from, true).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        }
        for (name, from) in [("a", "sender"), ("b", "another")] {
            assert!(end(name, from, false).await.unwrap());
            assert!(end(name, from, true).await.unwrap());
            assert!(!end(name, from, false).await.unwrap());
        }
        records.close().await;
    }

    #[tokio::test]
    async fn a_missing_machine_has_no_version() {
        let file = File::new();
        let records = file.open().await;
        let refused = create(&records, "a", Change::default().if_version(1)).await;
        assert_eq!(refused.unwrap_err().code(), Code::Aborted);
        assert_eq!(names(&records), [""; 0]);
        records.close().await;
    }
}
