//! The leader's decision about values that some members read with another program.

use std::{collections::BTreeSet, time::Duration};

use blixard_rpc::{
    Code, Message as _, Result, Status, codec::Codec, internal::write_stored_unchecked,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::RaftTypeConfig;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep, timeout};

use super::{
    question::{Answer, Question, Subject, encode},
    registry::{MAX_ASKED_KIB, Readers, State},
};
use crate::{
    Class, MAX_BATCH_BYTES, MemberId, SendError, Standing, Transport,
    health::transit,
    openraft::{format::entry::command, machine::MAX_COMMAND_BYTES},
    state::lock,
};

/// Checks that all members can read a value. The log accepts the value without a second check for as long as the result exists.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` if a member cannot read the value, and `FAILED_PRECONDITION` if no majority has answered.
pub(crate) async fn check<'a, T: Serialize + DeserializeOwned + 'static>(
    readers: &'a Readers,
    transport: &Transport,
    subject: Subject,
    value: &T,
) -> Result<Approval<'a>> {
    let value = stored(value).map_err(|cause| {
        Status::invalid_argument(format!("the {} is refused: {cause}", name(subject)))
    })?;
    let kib = (value.len() / 1024).clamp(MIN_ASKED_KIB, MAX_ASKED_KIB);
    let _room = readers.room.acquire_many(kib as u32).await;
    let poll = Poll {
        readers,
        transport,
        subject,
        values: std::slice::from_ref(&value),
        blocks_engine: false,
    };
    if let Some(refusal) = poll.run().await.pop().flatten() {
        return Err(refusal);
    }
    let hash = blake3::hash(&value).into();
    let mut state = lock(&readers.state);
    state.approvals += 1;
    let key = (hash, state.approvals);
    state.approved.insert(key);
    Ok(Approval { readers, key })
}

/// Checks the commands that have reached the leader's log without an [`Approval`]. Returns the positions of the refused entries, in order.
pub(crate) async fn check_entries<C: RaftTypeConfig>(
    readers: &Readers,
    entries: &[C::Entry],
) -> Vec<(usize, Status)> {
    let Some(transport) = lock(&readers.state).transport.clone() else {
        return Vec::new();
    };
    let is_approved = |value: &Bytes| {
        let hash: [u8; 32] = blake3::hash(value).into();
        let state = lock(&readers.state);
        let mut approvals = state.approved.range((hash, 0)..=(hash, u64::MAX));
        approvals.next().is_some()
    };
    let (mut positions, mut values) = (Vec::new(), Vec::new());
    for (at, entry) in entries.iter().enumerate() {
        // The log itself deals with a command that this member cannot write.
        if let Some(Ok(value)) = command::<C>(entry).map(stored)
            && !is_approved(&value)
        {
            positions.push(at);
            values.push(value);
        }
    }
    let (mut verdicts, mut rest) = (Vec::new(), &values[..]);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take(MAX_VALUES).take_while(|it| {
            bytes += it.len();
            bytes <= MAX_BATCH_BYTES
        });
        let values;
        (values, rest) = rest.split_at(fitting.count().max(1));
        let poll = Poll {
            readers,
            transport: &transport,
            subject: Subject::Command,
            values,
            blocks_engine: true,
        };
        verdicts.extend(poll.run().await);
    }
    let verdicts = positions.into_iter().zip(verdicts);
    verdicts.filter_map(|(at, it)| Some((at, it?))).collect()
}

/// Proof that a command was checked.
pub(crate) struct Approval<'a> {
    readers: &'a Readers,
    key: ([u8; 32], u64),
}

impl Drop for Approval<'_> {
    fn drop(&mut self) {
        lock(&self.readers.state).approved.remove(&self.key);
    }
}

/// One question to all members whose program differs or is unknown.
struct Poll<'a> {
    readers: &'a Readers,
    transport: &'a Transport,
    subject: Subject,
    values: &'a [Bytes],
    /// Whether the engine waits for the result, and so sends no heartbeats.
    blocks_engine: bool,
}

impl Poll<'_> {
    /// Returns the refusal of each value, if there is one.
    async fn run(&self) -> Vec<Option<Status>> {
        let mut electors = lock(&self.readers.state).electors();
        let (mut verdicts, mut answered) = (vec![None; self.values.len()], BTreeSet::new());
        // The answer of a member holds for all members with its program.
        let open = |members: &[MemberId], answered: &BTreeSet<_>| -> Vec<MemberId> {
            let state = lock(&self.readers.state);
            let is_settled = |id| {
                state.needs_no_question(id)
                    || state
                        .program_of(id)
                        .is_some_and(|it| answered.contains(&it))
            };
            members
                .iter()
                .copied()
                .filter(|id| !is_settled(*id))
                .collect()
        };
        let has_majority = |open: &[MemberId]| {
            let voters = &electors.voters;
            open.iter().filter(|id| voters.contains(id)).count() * 2 < voters.len()
        };
        let mut pending = open(&electors.members, &answered);
        let ask = |id| async move { (id, self.ask(id).await) };
        let mut answers: FuturesUnordered<_> = pending.iter().copied().map(ask).collect();
        let (began, mut failure) = (Instant::now(), String::new());
        let unanswered = loop {
            if verdicts.iter().all(Option::is_some) {
                return verdicts;
            }
            let open = open(&electors.members, &answered);
            pending.retain(|id| open.contains(id));
            let is_needed = |id: &MemberId| !has_majority(&open) || self.may_answer(*id, began);
            if !pending.iter().any(is_needed) || began.elapsed() >= self.patience() {
                break open;
            }
            let Ok(Some((id, answer))) = timeout(RETRY, answers.next()).await else {
                continue;
            };
            pending.retain(|it| *it != id);
            match answer {
                Ok(Answer { refusals, notes }) => {
                    if let Some(notes) = notes {
                        self.readers.hear(id, &notes, false);
                        answered.insert(notes.program);
                    }
                    for (at, cause) in refusals {
                        if let Some(verdict) = verdicts.get_mut(at as usize) {
                            *verdict = Some(self.refusal(id, &cause, "upgrade that member first"));
                        }
                    }
                }
                // The engine of the member cannot tell. `Engine::check` promises that such a member blocks no command.
                Err(status) if status.code() == Code::Unimplemented => {
                    electors.members.retain(|member| *member != id);
                }
                Err(status) => failure = format!(" (member {id}: {})", status.message()),
            }
        };
        let state = &mut *lock(&self.readers.state);
        state.absent.extend(&unanswered);
        for (verdict, value) in verdicts.iter_mut().zip(self.values) {
            let mut unanswered_members = unanswered.iter();
            *verdict = verdict
                .take()
                .or_else(|| unanswered_members.find_map(|id| self.by_outline(state, *id, value)));
            if verdict.is_none() && !has_majority(&unanswered) {
                *verdict = Some(Status::failed_precondition(format!(
                    "the members {unanswered:?} have not confirmed that they can read the {}{failure}: send it again when a majority runs",
                    name(self.subject)
                )));
            }
        }
        verdicts
    }

    /// Asks a member until it answers or refuses.
    async fn ask(&self, id: MemberId) -> Result<Answer> {
        let question = encode(&Question {
            values: self.values.to_vec(),
            are_nodes: self.subject == Subject::Node,
            notes: Some(self.readers.notes()),
        })?;
        loop {
            // A change of the member's addresses outdates its handle, and the transport may learn of a member later than the engine.
            if let Some(peer) = self.transport.peer(id) {
                match peer.check(question.clone(), self.patience()).await {
                    Ok(answer) => return Answer::decode(Codec::Protobuf, answer),
                    Err(SendError::Refused(status)) => return Err(status),
                    Err(SendError::Failed(status)) if status.code() == Code::Unimplemented => {
                        return Err(status);
                    }
                    Err(_) => {}
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Returns whether a member is worth waiting for, although a majority has answered.
    fn may_answer(&self, id: MemberId, began: Instant) -> bool {
        if lock(&self.readers.state).absent.contains(&id) {
            return false;
        }
        // After the interval of the heartbeats, they show whether the member runs.
        let is_up = || {
            let peer = self.transport.peer(id);
            peer.is_some_and(|it| it.standing(Class::Heartbeat) == Standing::Up)
        };
        began.elapsed() < self.transport.config().election_timeout / 3
            || (!self.blocks_engine && is_up())
    }

    /// Returns the time after which a member that has not answered counts as down, as on an append stream.
    fn patience(&self) -> Duration {
        let config = self.transport.config();
        let bytes = self.values.iter().map(Bytes::len).sum();
        config.suspect_after.max(config.election_timeout) * 2 + transit(bytes)
    }

    /// Judges a command by the outline of a member that has not answered.
    fn by_outline(&self, state: &State, id: MemberId, value: &[u8]) -> Option<Status> {
        let [own, other] = state.outlines(id)?;
        let cause = (self.subject == Subject::Command).then(|| other.lacks(value))??;
        // A handwritten type may accept more names than it states. Its outline then fails for this program too.
        let remedy = "that member is down: start it with the new program, or remove it";
        own.lacks(value)
            .is_none()
            .then(|| self.refusal(id, &cause, remedy))
    }

    fn refusal(&self, id: MemberId, cause: &str, remedy: &str) -> Status {
        Status::invalid_argument(format!(
            "the {} is refused, because member {id} cannot read it: {cause}; {remedy}",
            name(self.subject)
        ))
    }
}

/// Encodes a value as the members will receive it.
fn stored<T: Serialize + DeserializeOwned + 'static>(value: &T) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    write_stored_unchecked(value, &mut bytes)?;
    (bytes.len() <= MAX_COMMAND_BYTES)
        .then(|| bytes.into())
        .ok_or_else(|| "it exceeds `MAX_COMMAND_BYTES`".to_owned())
}

const fn name(subject: Subject) -> &'static str {
    match subject {
        Subject::Command => "command",
        Subject::Node => "node",
    }
}

/// Interval between attempts to ask a member, and between looks at the members that have not answered.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum number of values in a question.
const MAX_VALUES: usize = 1024;
/// Share of a small question in the limit, so that at most 256 are in flight.
const MIN_ASKED_KIB: usize = MAX_ASKED_KIB / 256;
