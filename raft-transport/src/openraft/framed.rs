//! The requests that contain values of the application: entries, and the metadata of a snapshot.
//!
//! ```text
//! entries:  | 0xff (10 times) | vote, previous, committed, folder, in postcard | repeated: length (4 bytes, big endian), entry |
//! snapshot: | 0xff (10 times) | vote, folder, in postcard | metadata in CBOR |
//! ```
//!
//! The fields of the protocol come first, so no value can shift them. The first bytes are not a number in postcard, and so distinguish these
//! requests from those without values of the application: heartbeats, and snapshots of `BasicNode`s.

use std::any::TypeId;

use blixard_rpc::{
    Result, Status,
    internal::{read_stored, write_stored},
};
use openraft::{
    BasicNode, RaftTypeConfig,
    entry::RaftEntry,
    raft::AppendEntriesRequest,
    type_config::alias::{LogIdOf, SnapshotMetaOf, VoteOf},
    vote::{RaftLeaderId as _, RaftVote as _},
};

use super::format::postcard::{from_bytes, take_from_bytes};
use super::{
    codec::malformed,
    format::{
        Decode, Encode, Part,
        entry::{self, put},
    },
    store_id::StoreId,
    with_store::{WithStore, after_store},
};
use crate::{MAX_BATCH_BYTES, MAX_PAYLOAD_BYTES};

/// A request of the engine, which is sent in parts that fit the limit for messages.
pub(super) struct Splitter<C: RaftTypeConfig> {
    pub(super) request: AppendEntriesRequest<C>,
    /// Number of entries in the earlier parts.
    taken: usize,
    /// Whether commands are read back. The member reads them anyway, so this is worth its time only after a refusal.
    pub(super) is_careful: bool,
}

impl<C: RaftTypeConfig> Splitter<C> {
    pub(super) const fn new(request: AppendEntriesRequest<C>) -> Self {
        Self {
            request,
            taken: 0,
            is_careful: false,
        }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.taken == self.request.entries.len()
    }

    /// Returns the last entry that the member has after the earlier parts.
    pub(super) fn reached(&self) -> Option<LogIdOf<C>> {
        let last = self.request.entries[..self.taken].last();
        last.map(RaftEntry::log_id)
            .or_else(|| self.request.prev_log_id.clone())
    }

    /// Drops the entries that remain to be sent.
    pub(super) fn without_entries(mut self) -> Self {
        self.request.entries.truncate(self.taken);
        self
    }

    /// Encodes the next part.
    pub(super) fn next(&mut self, store: Option<StoreId>) -> Result<Vec<u8>, String> {
        let mut out = Vec::with_capacity(FIRST_BYTES);
        out.extend(FRAMED);
        let head = (
            Part(&self.request.vote),
            Part(&self.reached()),
            Part(&self.request.leader_commit),
            store.as_ref().map(StoreId::as_bytes),
        );
        put(&head, &mut out)?;
        let (is_careful, max_bytes) = (self.is_careful, MAX_PAYLOAD_BYTES - 2 * HEAD_BYTES);
        self.take(&mut out, |entry, out| {
            let start = out.len();
            out.extend([0; LENGTH_BYTES]);
            if is_careful {
                entry::write_accepted::<C>(entry, max_bytes, out)?;
            } else {
                entry::write_unchecked::<C>(entry, max_bytes, out)?;
            }
            let length = (out.len() - start - LENGTH_BYTES) as u32;
            out[start..][..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        })?;
        Ok(out)
    }

    /// Appends entries until the part is full. An entry that fails ends the part, and is an error only at the start of a part.
    fn take(
        &mut self,
        out: &mut Vec<u8>,
        write: impl Fn(&C::Entry, &mut Vec<u8>) -> Result<(), String>,
    ) -> Result<(), String> {
        let first = self.taken;
        while let Some(entry) = self.request.entries.get(self.taken)
            && out.len() < MAX_BATCH_BYTES
        {
            let start = out.len();
            let written = write(entry, out);
            if self.taken > first
                && (written.is_err() || out.len() > MAX_PAYLOAD_BYTES - HEAD_BYTES)
            {
                out.truncate(start);
                break;
            }
            written.map_err(|cause| format!("entry {} cannot be sent: {cause}", entry.index()))?;
            self.taken += 1;
        }
        Ok(())
    }
}

/// An entry that this member cannot read.
pub(super) struct Unreadable {
    pub(super) index: u64,
    pub(super) cause: String,
}

/// Decodes an append request, up to the first entry that cannot be read. `applied` is the index of the last applied entry.
pub(super) fn read_entries<C: RaftTypeConfig>(
    bytes: &[u8],
    applied: Option<u64>,
) -> Result<(WithStore<AppendEntriesRequest<C>>, Option<Unreadable>)> {
    let Some(bytes) = bytes.strip_prefix(&FRAMED) else {
        return Ok((read_heartbeat(bytes)?, None));
    };
    let ((Part(vote), Part(prev_log_id), Part(leader_commit), store), mut rest) =
        take_from_bytes::<(_, _, _, Option<[u8; 16]>)>(bytes).map_err(malformed)?;
    let (mut entries, mut unreadable) = (Vec::new(), None);
    while !rest.is_empty() && unreadable.is_none() {
        let split = rest
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(u32::from_be_bytes(*length) as usize));
        let bytes;
        (bytes, rest) = split.ok_or_else(|| malformed("an entry ends too early"))?;
        match entry::read::<C>(bytes) {
            Ok(entry) => entries.push(entry),
            Err(cause) => match entry::log_id::<C>(bytes).map_err(malformed)?.0 {
                // A snapshot has brought the effect of the entry. The engine skips it, and a new leader learns that the member has it.
                log_id if Some(log_id.index) <= applied => {
                    entries.push(C::Entry::new_blank(log_id))
                }
                log_id => {
                    unreadable = Some(Unreadable {
                        index: log_id.index,
                        cause,
                    })
                }
            },
        }
    }
    let message = AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit,
    };
    if !is_plausible(&message) {
        return Err(malformed("the log ids contradict each other"));
    }
    Ok((
        WithStore {
            message,
            store: store.map(StoreId::from),
        },
        unreadable,
    ))
}

/// Decodes a request in the form of a heartbeat, with which a leader may open its stream. Entries in that form have no length, so a
/// misread command would shift all later bytes. They are refused unread.
fn read_heartbeat<C: RaftTypeConfig>(bytes: &[u8]) -> Result<WithStore<AppendEntriesRequest<C>>> {
    type Head<C> = (Part<VoteOf<C>>, Part<Option<LogIdOf<C>>>, u64);
    let (_vote, _previous, count) = from_bytes::<Head<C>>(bytes).map_err(malformed)?;
    if count > 0 {
        return Err(Status::failed_precondition(UNFRAMED));
    }
    WithStore::from_bytes(bytes).map_err(malformed)
}

/// Returns whether the entries follow each other, and no log id is newer than the leader.
fn is_plausible<C: RaftTypeConfig>(request: &AppendEntriesRequest<C>) -> bool {
    let log_ids = || request.entries.iter().map(RaftEntry::log_id);
    let (first, leader) = (
        first_index(request),
        request.vote.leader_id().to_committed(),
    );
    log_ids()
        .zip(0..)
        .all(|(it, at)| Some(it.index) == first.checked_add(at))
        && request
            .prev_log_id
            .iter()
            .cloned()
            .chain(log_ids())
            .is_sorted()
        && log_ids()
            .chain(request.leader_commit.clone())
            .all(|it| it.leader_id <= leader)
}

fn first_index<C: RaftTypeConfig>(request: &AppendEntriesRequest<C>) -> u64 {
    request
        .prev_log_id
        .as_ref()
        .map_or(0, |it| it.index.saturating_add(1))
}

/// Returns whether the application has its own type for nodes. Only then does the first message of a snapshot contain its values.
pub(super) fn has_own_nodes<C: RaftTypeConfig>() -> bool {
    TypeId::of::<C::Node>() != TypeId::of::<BasicNode>()
}

/// Encodes the first message of a snapshot.
pub(super) fn write_snapshot<C: RaftTypeConfig>(
    vote: &VoteOf<C>,
    meta: &SnapshotMetaOf<C>,
    store: Option<StoreId>,
) -> Result<Vec<u8>, String> {
    if !has_own_nodes::<C>() {
        return WithStore {
            message: (vote, meta),
            store,
        }
        .to_bytes()
        .map_err(|error| error.to_string());
    }
    let mut out = FRAMED.to_vec();
    put(
        &(Part(vote), store.as_ref().map(StoreId::as_bytes)),
        &mut out,
    )?;
    write_stored(meta, &mut out)?;
    Ok(out)
}

/// Decodes the first message of a snapshot.
pub(super) fn read_snapshot<C: RaftTypeConfig>(
    bytes: &[u8],
) -> Result<WithStore<(VoteOf<C>, SnapshotMetaOf<C>)>> {
    let unreadable = |cause: &str| {
        Status::failed_precondition(format!(
            "the members in the snapshot cannot be read: {cause}"
        ))
    };
    let Some(bytes) = bytes.strip_prefix(&FRAMED) else {
        if has_own_nodes::<C>() {
            return Err(unreadable(UNFRAMED));
        }
        let (head, rest) = WithStore::take_from(bytes).map_err(malformed)?;
        return after_store(rest)
            .is_empty()
            .then_some(head)
            .ok_or_else(|| unreadable("bytes are left over"));
    };
    let ((Part(vote), store), rest) =
        take_from_bytes::<(_, Option<[u8; 16]>)>(bytes).map_err(malformed)?;
    let meta = read_stored(rest).map_err(|cause| unreadable(&cause))?;
    Ok(WithStore {
        message: (vote, meta),
        store: store.map(StoreId::from),
    })
}

const UNFRAMED: &str = "the leader sends values without their length, as releases before 0.2.0 can: upgrade the leader";

const FRAMED: [u8; 10] = [0xff; 10];
const LENGTH_BYTES: usize = 4;
/// Room for the fields of a request.
const HEAD_BYTES: usize = 256;
const FIRST_BYTES: usize = 512;

#[cfg(test)]
mod tests;
