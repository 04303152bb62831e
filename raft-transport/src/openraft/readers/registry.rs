//! [`Readers`]: what a member knows about the programs of all members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use bytes::Bytes;
use openraft::RaftTypeConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{
    outline::Outline,
    program::{self, ProgramId},
    trace,
};
use crate::openraft::format::postcard;
use crate::{MemberId, Transport, openraft::with_store::Notes, state::lock};

/// The programs of the members, as they were last heard of.
///
/// A member states its own program in each response. For the others, the leader and a follower compare hashes of their tables in each
/// heartbeat, and exchange the tables if they differ. A new leader therefore knows the members that were down during its election.
pub(crate) struct Readers {
    pub(super) state: Mutex<State>,
    /// Limit for the questions in flight, in KiB.
    pub(super) room: Semaphore,
}

/// The members of the cluster, according to the engine.
#[derive(Default)]
pub(crate) struct Electors {
    /// Voters and learners.
    pub(crate) members: Vec<MemberId>,
    /// While the membership changes, these are the old and the new voters together.
    pub(crate) voters: Vec<MemberId>,
}

#[derive(Default)]
pub(super) struct State {
    me: MemberId,
    own: ProgramId,
    electors: Option<Box<dyn Fn() -> Electors + Send>>,
    table: Table,
    encoded: Bytes,
    hash: u64,
    /// The hash that each member has last stated for its table.
    hashes: BTreeMap<MemberId, u64>,
    save: Option<Box<dyn Fn(Bytes) + Send>>,
    pub(super) transport: Option<Transport>,
    /// Members that have not answered a question, and have sent nothing since.
    pub(super) absent: BTreeSet<MemberId>,
    /// Hashes of the commands that were checked, and are on their way to the log, each with the number of its approval.
    pub(super) approved: BTreeSet<([u8; 32], u64)>,
    pub(super) approvals: u64,
}

/// Members send and store this table in postcard.
#[derive(Default, Serialize, Deserialize)]
struct Table {
    programs: BTreeMap<MemberId, ProgramId>,
    outlines: BTreeMap<ProgramId, Outline>,
}

impl Readers {
    /// Continues with the table of an earlier run, and passes each later table to `save`.
    pub(crate) fn stored(table: &[u8], save: impl Fn(Bytes) + Send + 'static) -> Self {
        let readers = Self::default();
        {
            let mut state = lock(&readers.state);
            state.table = postcard::from_bytes(table).unwrap_or_default();
            state.save = Some(Box::new(save));
        }
        readers
    }

    /// Sets the transport over which the log asks its questions.
    pub(crate) fn set_transport(&self, transport: Transport) {
        lock(&self.state).transport = Some(transport);
    }

    /// Enters the program of this member.
    pub(crate) fn start<C: RaftTypeConfig>(
        &self,
        me: MemberId,
        electors: impl Fn() -> Electors + Send + 'static,
    ) {
        let outline = trace::outline::<C::D>();
        let own = program::id::<(C::D, C::Node)>(&outline);
        let mut state = lock(&self.state);
        (state.me, state.own) = (me, own);
        state.electors = Some(Box::new(electors));
        state.table.programs.insert(me, own);
        state.table.outlines.insert(own, outline);
        state.encode();
    }

    /// Returns the notes that state the program of this member.
    pub(crate) fn notes(&self) -> Notes {
        lock(&self.state).notes(false)
    }

    /// Returns the notes with the table.
    pub(crate) fn full_notes(&self) -> Notes {
        lock(&self.state).notes(true)
    }

    /// Returns the notes for a member, with the table if the member has another one.
    pub(crate) fn notes_for(&self, id: MemberId) -> Notes {
        let state = lock(&self.state);
        state.notes(state.hashes.get(&id) != Some(&state.hash))
    }

    /// Records the notes of a member. Only the leader hears from all members, so the table of a follower merely fills gaps.
    pub(crate) fn hear(&self, from: MemberId, notes: &Notes, is_leader: bool) {
        let program = notes.program;
        let told = Some(notes).filter(|it| !it.readers.is_empty());
        let told = told.and_then(|it| postcard::from_bytes::<Table>(&it.readers).ok());
        let state = &mut *lock(&self.state);
        state.absent.remove(&from);
        state.hashes.insert(from, notes.readers_hash);
        if told.is_none() && state.program_of(from) == Some(program) {
            return;
        }
        let (told, members) = (told.unwrap_or_default(), state.electors().members);
        let Table { programs, outlines } = &mut state.table;
        for (id, program) in told.programs {
            if is_leader || !programs.contains_key(&id) {
                programs.insert(id, program);
            }
        }
        // The engine reports no members until it has started.
        programs.retain(|id, _| members.is_empty() || members.contains(id));
        programs.extend([(from, program), (state.me, state.own)]);
        for (program, outline) in told.outlines {
            outlines.entry(program).or_insert(outline);
        }
        outlines.retain(|program, _| programs.values().any(|it| it == program));
        if state.encode()
            && let Some(save) = &state.save
        {
            save(state.encoded.clone());
        }
    }

    /// Returns whether each member runs this program.
    pub(crate) fn are_alike(&self) -> bool {
        let state = lock(&self.state);
        let members = state.electors().members;
        members
            .into_iter()
            .all(|id| state.program_of(id) == Some(state.own))
    }
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            room: Semaphore::new(MAX_ASKED_KIB),
        }
    }
}

impl State {
    pub(super) fn electors(&self) -> Electors {
        self.electors.as_ref().map(|it| it()).unwrap_or_default()
    }

    pub(super) fn program_of(&self, id: MemberId) -> Option<ProgramId> {
        self.table.programs.get(&id).copied()
    }

    /// Returns whether a question to this member would tell nothing.
    pub(super) fn needs_no_question(&self, id: MemberId) -> bool {
        self.program_of(id) == Some(self.own)
    }

    /// Returns the outlines of this member and of another one.
    pub(super) fn outlines(&self, id: MemberId) -> Option<[&Outline; 2]> {
        let outline = |program| self.table.outlines.get(&program);
        Some([outline(self.own)?, outline(self.program_of(id)?)?])
    }

    fn notes(&self, with_table: bool) -> Notes {
        let fits = self.encoded.len() <= MAX_TABLE_BYTES;
        Notes {
            program: self.own,
            readers_hash: self.hash,
            readers: if with_table && fits {
                self.encoded.clone()
            } else {
                Bytes::new()
            },
            ..Notes::default()
        }
    }

    /// Returns whether the table has changed.
    fn encode(&mut self) -> bool {
        let encoded = postcard::to_vec(&self.table).unwrap_or_default();
        let has_changed = self.encoded != encoded;
        (self.hash, self.encoded) = (program::hash(&encoded), encoded.into());
        has_changed
    }
}

/// Maximum size of the questions in flight to each member, in KiB.
pub(super) const MAX_ASKED_KIB: usize = 32 * 1024;
/// Maximum size of a table that is sent. A heartbeat has room for twice as much.
const MAX_TABLE_BYTES: usize = 512 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openraft::{Types, machine::Nothing};

    fn member(me: MemberId) -> Readers {
        let readers = Readers::default();
        readers.start::<Types<Nothing>>(me, electors);
        readers
    }

    fn electors() -> Electors {
        Electors {
            members: vec![1, 2, 3],
            voters: vec![1, 2, 3],
        }
    }

    #[test]
    fn a_member_is_asked_until_it_states_this_program() {
        // A stored table lacks member 2, and has no program for member 3.
        let table = Table {
            programs: [(3, 0)].into(),
            ..Table::default()
        };
        let leader = Readers::stored(&postcard::to_vec(&table).unwrap(), drop);
        leader.start::<Types<Nothing>>(1, electors);
        for id in [2, 3] {
            assert!(!lock(&leader.state).needs_no_question(id) && !leader.are_alike());
            leader.hear(id, &member(id).notes(), false);
            assert!(lock(&leader.state).needs_no_question(id));
        }
        assert!(leader.are_alike());
    }

    #[test]
    fn tables_are_sent_only_until_they_agree() {
        let (leader, follower) = (member(1), member(2));
        leader.hear(3, &member(3).notes(), false);
        let heartbeat = || {
            let request = leader.notes_for(2);
            follower.hear(1, &request, true);
            let response = follower.notes_for(1);
            leader.hear(2, &response, false);
            [request, response].map(|it| !it.readers.is_empty())
        };
        assert_eq!(heartbeat(), [true, true]);
        assert_eq!(heartbeat(), [false, false]);
        assert!(leader.are_alike() && follower.are_alike());
    }
}
