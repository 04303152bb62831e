//! [`recover`]: continues with a single member after a majority of the members was lost.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::Path,
    time::{Duration, SystemTime},
};

use blixard_services::redb_stamp::Stamp;
use openraft::{BasicNode, EntryPayload};
use redb::{Database, ReadableDatabase, ReadableTable};

use super::{
    applied::stored_progress,
    data_folder::{DataFolder, read, write},
    disk::Space,
    format::{Part, encode_membership, engine},
    log_entry,
    log_writer::{COMMITTED, LOG, META, ORIGIN, PURGED, STORE, VOTE},
    machine::{Machine, Types},
    member_info::MemberInfo,
    open::StoreOptions,
    state::{broken, existing_table},
    store_id::StoreId,
};

/// Content of the data folder of a stopped member. [`recover`] creates it.
///
/// Writes that the lost members have acknowledged after [`last_entry`](Self::last_entry) are lost.
#[non_exhaustive]
pub struct Recovery {
    /// Index of the last entry that the state machine has applied.
    pub last_applied: Option<u64>,
    /// Index of the last entry that the member knows to be committed.
    pub last_committed: Option<u64>,
    /// Index of the last entry. Entries after the last committed one may or may not have been acknowledged. The recovery keeps them.
    pub last_entry: Option<u64>,
    /// Members of the cluster, with their ids and whether they vote.
    pub members: Vec<(u64, MemberInfo, bool)>,
    folder: DataFolder,
    end: End,
    id: u64,
    info: MemberInfo,
}

/// End of the log.
struct End {
    last: Option<engine::LogId>,
    /// Whether the entries of the log end before `last`, because a snapshot has replaced them.
    is_after_log: bool,
    term: u64,
}

/// Reads the data folder of a stopped member, without changing it. [`Recovery::finish`] then turns the folder into a cluster that consists of
/// this member alone.
///
/// Use this function only if a majority of the members is lost permanently. All other members must join again with empty folders. `info` is the
/// information about the member in the new membership.
///
/// # Errors
///
/// Returns an error if the folder cannot be opened, if a running member uses it, or if it belongs to another member than `id`.
pub fn recover<M: Machine>(
    folder: impl AsRef<Path>,
    _machine: M,
    id: u64,
    info: MemberInfo,
) -> io::Result<Recovery> {
    let path = folder.as_ref();
    let recovery = inspect::<M>(path, id, info)?;
    if recovery.members.iter().all(|(member, ..)| *member != id) {
        return Err(refused(
            path,
            &format!("does not belong to member {id}: no such member is in the cluster"),
        ));
    }
    Ok(recovery)
}

/// Reads the data folder of a stopped member, which need not be a member of the recorded cluster.
pub(super) fn inspect<M: Machine>(path: &Path, id: u64, info: MemberInfo) -> io::Result<Recovery> {
    if !path.join("log.redb").exists() {
        let problem = "is not the data folder of a member: it contains no log.redb";
        return Err(refused(path, problem));
    }
    let cache_bytes = StoreOptions::default().cache_bytes;
    let folder = DataFolder::open(path, None, cache_bytes, &Space::default())?;
    if let Some((cluster, found)) = &folder.identity.member
        && *found != id
    {
        return Err(refused(
            path,
            &format!(
                "belongs to member {found} of the cluster {cluster:?}, and not to member {id}"
            ),
        ));
    }
    let (applied, applied_members) = stored_progress(&folder.state)?;
    let reached = applied.max(folder.snapshot.as_ref().map(|(last, _)| *last));

    let reading = folder.log.begin_read().map_err(broken)?;
    let meta = reading.open_table(META).map_err(broken)?;
    let log_id = |key| -> io::Result<Option<engine::LogId>> {
        Ok(read(&meta, key)?.map(|Part(log_id)| log_id))
    };
    let (committed, purged) = (log_id(COMMITTED)?, log_id(PURGED)?);
    let vote: Option<Part<engine::Vote>> = read(&meta, VOTE)?;
    let (last, logged_members) = read_entries::<M>(&folder.log)?;
    let last = last.max(purged);
    let members = logged_members
        .filter(|logged| logged.log_id() > applied_members.log_id())
        .unwrap_or(applied_members);
    let voters: Vec<u64> = members.voter_ids().collect();
    let end = End {
        last: last.max(reached),
        is_after_log: reached > last,
        term: vote.map_or(0, |Part(vote)| vote.leader_id.term),
    };
    drop((meta, reading));
    let index = |log_id: Option<engine::LogId>| log_id.map(|log_id| log_id.index);
    Ok(Recovery {
        last_applied: index(reached),
        last_committed: index(committed.max(reached)),
        last_entry: index(end.last),
        members: members
            .nodes()
            .map(|(id, node)| (*id, MemberInfo::from(node), voters.contains(id)))
            .collect(),
        folder,
        end,
        id,
        info,
    })
}

impl Recovery {
    /// Returns whether the folder may be outdated, because it was copied or damaged. The member then
    /// does not count towards a majority, and does not lead alone before [`finish`](Self::finish).
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.folder.identity.is_copy
    }

    /// Returns the latest term that the member knows.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.end.term
    }

    /// Makes the new cluster begin after this term too. Pass the term of an earlier recovery, which the
    /// folder does not know and the clock may not have reached.
    #[must_use]
    pub fn after_term(mut self, term: u64) -> Self {
        self.end.term = self.end.term.max(term);
        self
    }

    /// Turns the folder into a cluster that consists of this member alone. Keeps all entries of the log.
    ///
    /// The folder gets a new id, which the function returns, so that former members cannot send requests to this one.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be written. Repeat the recovery then.
    pub fn finish(mut self) -> io::Result<StoreId> {
        let store = StoreId::new();
        let node = BasicNode::from(self.info.with_store(store));
        let members = BTreeMap::from([(self.id, node)]);
        let members = engine::Membership::new(vec![[self.id].into()], members).map_err(broken)?;
        let last_term = self.end.last.map_or(0, |last| last.leader_id.term);
        let term = next_term(self.end.term.max(last_term), SystemTime::now(), store);
        let index = self.end.last.map_or(0, |last| last.index + 1);
        let log_id = engine::LogId::new(engine::Committed::new(term), index);
        let entry = encode_membership(log_id, members).map_err(broken)?;

        // Files without an owner belong to the folder in which they are found. The state is written first, so that the folder can be opened
        // after a crash at any time.
        self.folder.files.reverse();
        Stamp(&self.folder.state).disown()?;
        Stamp(&self.folder.log).disown()?;
        let writing = self.folder.log.begin_write().map_err(broken)?;
        {
            let mut log = writing.open_table(LOG).map_err(broken)?;
            let mut meta = writing.open_table(META).map_err(broken)?;
            if let Some(last) = &self.end.last
                && self.end.is_after_log
            {
                log.retain(|_, _| false).map_err(broken)?;
                write(&mut meta, PURGED, &Part(last))?;
            }
            log.insert(index, entry.as_slice()).map_err(broken)?;
            let vote = engine::Vote::new_committed(term, self.id);
            write(&mut meta, VOTE, &Part(&vote))?;
            write(&mut meta, STORE, store.as_bytes())?;
            if let Some(origin) = &self.folder.identity.origin {
                write(&mut meta, ORIGIN, origin)?;
            }
        }
        writing.commit().map_err(broken)?;
        self.folder.accept()?;
        Ok(store)
    }
}

impl fmt::Debug for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recovery")
            .field("last_applied", &self.last_applied)
            .field("last_committed", &self.last_committed)
            .field("last_entry", &self.last_entry)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

/// Returns the first term after a recovery, which skips more than a million terms.
///
/// The lost members may have elected leaders of which this member does not know, and the same data can be restored several times. Two
/// different entries must never have the same index and the same term, so a part of the term is random. The clock makes a later recovery
/// skip the terms of an earlier one, even if it begins with older data. Members and clients can thus tell which cluster is the current one.
fn next_term(last: u64, now: SystemTime, store: StoreId) -> u64 {
    const STEP: u64 = 1 << 20;
    // The beginning of 2026. For a century after it, the terms fit into the numbers of JSON.
    let origin = SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_600);
    let seconds = now.duration_since(origin).unwrap_or_default().as_secs();
    let [a, b, c, d, ..] = *store.as_bytes();
    (last + STEP).max(seconds * 2 * STEP) + u64::from(u32::from_be_bytes([a, b, c, d])) % STEP
}

fn refused(path: &Path, problem: &str) -> io::Error {
    let problem = format!("{} {problem}; nothing was changed", path.display());
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Returns the last log id, and the newest membership in the log.
fn read_entries<M: Machine>(
    log: &Database,
) -> io::Result<(Option<engine::LogId>, Option<engine::StoredMembership>)> {
    let reading = log.begin_read().map_err(broken)?;
    let Some(entries) = existing_table(&reading, LOG)? else {
        return Ok((None, None));
    };
    let mut last = None;
    for item in entries.iter().map_err(broken)?.rev() {
        let (index, bytes) = item.map_err(broken)?;
        let entry = log_entry::decode::<Types<M>>(index.value(), bytes.value())?;
        let log_id = entry.log_id;
        last.get_or_insert(log_id);
        if let EntryPayload::Membership(members) = entry.payload {
            let members = engine::StoredMembership::new(Some(log_id), members);
            return Ok((last, Some(members)));
        }
    }
    Ok((last, None))
}
