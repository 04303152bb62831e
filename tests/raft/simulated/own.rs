//! The application's own types, log and state machine.

use std::{
    collections::BTreeMap,
    io::{self, Cursor},
    ops::RangeBounds,
    sync::{Arc, Mutex, MutexGuard},
};

use blixard_raft_transport::openraft::{MemberInfo, MemberNode, Runtime};
use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot, StoredMembership,
    storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine},
    type_config::alias::{
        EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
    },
};
use serde::{Deserialize, Serialize};
use tokio::time::{Duration, sleep};

use crate::command::{Put, Table};

openraft::declare_raft_types!(pub Own: D = Put, R = (), Node = Server, AsyncRuntime = Runtime);

/// postcard could not carry this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<u64>,
    pub info: MemberInfo,
}

impl MemberNode for Server {
    fn info(&self) -> MemberInfo {
        self.info.clone()
    }

    fn with_info(self, info: MemberInfo) -> Self {
        Self { info, ..self }
    }
}

type Data = Cursor<Vec<u8>>;

/// Log and state machine in one. The log and the snapshot survive a crash.
#[derive(Clone, Default)]
pub struct Storage(Arc<Mutex<Content>>);

#[derive(Default)]
pub struct Content {
    vote: Option<VoteOf<Own>>,
    purged: Option<LogIdOf<Own>>,
    log: BTreeMap<u64, EntryOf<Own>>,
    snapshot: Option<SnapshotOf<Own, Data>>,
    pub applied: SnapshotMetaOf<Own>,
    pub table: Table,
    pub is_stuck: bool,
}

impl Storage {
    pub fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap()
    }

    pub fn lose_memory(&self) {
        let mut content = self.content();
        (content.applied, content.table) = Default::default();
    }

    async fn on_disk(&self, change: impl FnOnce(&mut Content)) -> io::Result<()> {
        sleep(Duration::from_millis(2)).await;
        change(&mut self.content());
        Ok(())
    }
}

impl RaftLogReader<Own> for Storage {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Own>>> {
        Ok(self
            .content()
            .log
            .range(range)
            .map(|it| it.1.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Own>>> {
        Ok(self.content().vote)
    }
}

impl RaftLogStorage<Own> for Storage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Own>> {
        let Content { log, purged, .. } = &*self.content();
        Ok(LogState {
            last_purged_log_id: *purged,
            last_log_id: log.last_key_value().map(|it| it.1.log_id).or(*purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Own>) -> io::Result<()> {
        self.on_disk(|it| it.vote = Some(*vote)).await
    }

    async fn append<I: IntoIterator<Item = EntryOf<Own>> + Send>(
        &mut self,
        entries: I,
        done: IOFlushed<Own>,
    ) -> io::Result<()> {
        done.io_completed(
            self.on_disk(|it| {
                it.log
                    .extend(entries.into_iter().map(|it| (it.log_id.index, it)))
            })
            .await,
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Own>>) -> io::Result<()> {
        self.on_disk(|it| drop(it.log.split_off(&last.map_or(0, |it| it.index + 1))))
            .await
    }

    async fn purge(&mut self, upto: LogIdOf<Own>) -> io::Result<()> {
        self.on_disk(|it| (it.purged, it.log) = (Some(upto), it.log.split_off(&(upto.index + 1))))
            .await
    }
}

impl RaftSnapshotBuilder<Own> for Storage {
    type SnapshotData = Data;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Own, Data>> {
        let mut content = self.content();
        // The cursor stays at the end.
        let mut snapshot = Data::default();
        serde_json::to_writer(&mut snapshot, &content.table)?;
        let meta = content.applied.clone();
        Ok(content.snapshot.insert(Snapshot { meta, snapshot }).clone())
    }
}

impl RaftStateMachine<Own> for Storage {
    type SnapshotData = Data;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Own>>, StoredMembershipOf<Own>)> {
        let applied = self.content().applied.clone();
        Ok((applied.last_log_id, applied.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Own>>> + Unpin + Send,
    {
        while self.content().is_stuck {
            sleep(Duration::from_millis(100)).await;
        }
        while let Some((entry, responder)) = entries.try_next().await? {
            let Content { applied, table, .. } = &mut *self.content();
            applied.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(put) => table.apply(&put),
                EntryPayload::Membership(it) => {
                    applied.last_membership = StoredMembership::new(applied.last_log_id, it)
                }
                EntryPayload::Blank => {}
            }
            responder.into_iter().for_each(|it| it.send(()));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Own>,
        snapshot: Data,
    ) -> io::Result<()> {
        self.content().table = serde_json::from_slice(snapshot.get_ref())?;
        self.content().applied = meta.clone();
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Own, Data>>> {
        Ok(self.content().snapshot.clone())
    }
}
