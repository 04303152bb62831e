//! [`Folder`]: the data folder of this member, as it takes part in the cluster.

use std::{
    any::Any,
    collections::BTreeMap,
    fmt,
    future::Future,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use blixard_rpc::{Result, Status, internal::LogLimiter, status::OneLine};
use futures_util::future::join_all;
use openraft::{
    BasicNode, RaftTypeConfig,
    base::BoxFuture,
    raft::{VoteRequest, VoteResponse},
    type_config::alias::{LeaderIdOf, VoteOf},
    vote::{RaftLeaderId, RaftVote},
};
use tokio::time::Instant;

use crate::{MemberId, RaftMessage, SendError, Transport, platform::spawn};

use super::{
    codec::{decode, encode},
    disk::Space,
    inquiry::{inquiry, is_inquiry, lease_inquiry},
    log_store::LogStore,
    member_node::MemberNode,
    readers::Readers,
    store_id::StoreId,
    with_store::{Ballot, WithStore},
};

/// Data folder of this member. It protects the cluster from a member that has lost data. Clones share the same state.
///
/// [`start`](super::start()) sets it up. Otherwise, pass it to [`OpenRaft::folder`](super::OpenRaft::folder), [`Clients::folder`](super::Clients::folder),
/// [`Cluster::folder`](super::Cluster::folder) and [`Membership::folder`](super::Membership::folder).
///
/// - A **lost** folder does not vote. The membership contains the id of each member's folder, and each request of the engine states the id
///   that the sender expects. A member with another folder refuses the request.
/// - A **copied or damaged** folder is in doubt, because it may lack entries and votes that the
///   member has acknowledged. Three rules apply until the member has caught up with a leader:
///   1. The member takes part in an election only if all other voters answer, and no voter has a
///      newer log or vote than the candidate. Together, the voters then know every committed entry,
///      and so does the candidate. Both the member and the candidate ask the voters that they
///      know, because the membership in the folder may be outdated as well.
///   2. The member follows a leader only if the other voters confirm it. The member may have
///      forgotten that it has elected a successor.
///   3. The member does not lead as the only voter, because the cluster may have grown.
///      [`recover`](super::recover()) confirms such a folder.
///
/// If the folder [is in doubt](Self::is_in_doubt), disable `enable_elect` in the engine's
/// configuration, so that the third rule holds from the first tick of the engine.
/// [`Membership::maintain`](super::Membership::maintain) enables elections when they are safe.
#[derive(Clone)]
pub struct Folder(Arc<FolderState>);

struct FolderState {
    id: StoreId,
    /// Records on the disk that the data is up to date. `None` if the data is not in doubt.
    confirm: Mutex<Option<Confirm>>,
    /// Id of the leader that the other voters have confirmed, in the engine's type.
    followed: Mutex<Option<Box<dyn Any + Send>>>,
    /// Folder that the cluster expects, if another member has asked for it.
    expected: Mutex<Option<StoreId>>,
    /// Space on the disk of the folder, if its log is known.
    space: OnceLock<Space>,
    /// The readers that the log consults, and the path of the folder, if its log is known.
    log: OnceLock<(Arc<Readers>, Option<PathBuf>)>,
    /// Time of the latest request that was meant for this folder.
    addressed_at: Mutex<Option<Instant>>,
    ask: OnceLock<AskMember>,
    electorate: OnceLock<Electorate>,
    store_of: Arc<OnceLock<StoreOf>>,
    lost_line: LogLimiter<60>,
    doubt_line: LogLimiter<60>,
}

type StoreOf = fn(&dyn Any) -> Option<StoreId>;
type Confirm = BoxFuture<'static, io::Result<()>>;

/// Sends a pre-vote request to a member, and waits for the response for at most this time.
pub(super) type AskMember = Box<
    dyn Fn(MemberId, RaftMessage, Duration) -> BoxFuture<'static, Result<RaftMessage, SendError>>
        + Send
        + Sync,
>;

/// Voters that the engine of this member knows.
pub(super) struct Electorate {
    pub(super) me: MemberId,
    /// Returns the voters, with their data folders if they are known.
    pub(super) voters: Box<dyn Fn() -> BTreeMap<MemberId, Option<StoreId>> + Send + Sync>,
    /// Maximum time to wait for the response of a voter.
    pub(super) patience: Duration,
}

impl Folder {
    /// Describes the folder that contains this log.
    #[must_use]
    pub fn of<C: RaftTypeConfig>(log: &LogStore<C>) -> Self {
        let folder = if log.is_copy() {
            let copied = log.clone();
            Self::copied(log.store_id(), async move { copied.confirm().await })
        } else {
            Self::new(log.store_id())
        };
        let _ = folder.0.space.set(log.space().clone());
        let _ = folder
            .0
            .log
            .set((Arc::clone(&log.readers), log.folder.clone()));
        folder
    }

    /// Returns the readers that the log consults.
    pub(super) fn readers(&self) -> Option<Arc<Readers>> {
        Some(Arc::clone(&self.0.log.get()?.0))
    }

    /// Lets the log ask other members over this transport, and the transport receive snapshots in this folder.
    pub(super) fn set_transport(&self, transport: &Transport) {
        let Some((readers, path)) = self.0.log.get() else {
            return;
        };
        readers.set_transport(transport.clone());
        if let Some(path) = path {
            let shared = transport.shared();
            shared.snapshots.set_data_folder(&shared.config, path);
        }
    }

    /// Makes writes fail if the disk is full, instead of waiting for space.
    pub(super) fn stop_waiting(&self) {
        if let Some(space) = self.0.space.get() {
            space.close();
        }
    }

    /// Describes a folder by the id that [`LogStore::store_id`](super::LogStore::store_id) returns.
    #[must_use]
    pub fn new(id: StoreId) -> Self {
        Self::with(id, None)
    }

    /// Describes a folder that was copied, so that it may be outdated. `confirm` runs when the member has caught up, and must record this in
    /// the folder.
    #[must_use]
    pub fn copied(
        id: StoreId,
        confirm: impl Future<Output = io::Result<()>> + Send + 'static,
    ) -> Self {
        Self::with(id, Some(Box::pin(confirm)))
    }

    fn with(id: StoreId, confirm: Option<Confirm>) -> Self {
        Self(Arc::new(FolderState {
            id,
            confirm: Mutex::new(confirm),
            followed: Mutex::default(),
            expected: Mutex::default(),
            space: OnceLock::new(),
            log: OnceLock::new(),
            addressed_at: Mutex::default(),
            ask: OnceLock::new(),
            electorate: OnceLock::new(),
            store_of: Arc::default(),
            lost_line: LogLimiter::new(),
            doubt_line: LogLimiter::new(),
        }))
    }

    /// Returns the id of the folder.
    #[must_use]
    pub fn id(&self) -> StoreId {
        self.0.id
    }

    /// Returns whether the folder was copied or damaged, and the member has not caught up yet.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        lock(&self.0.confirm).is_some()
    }

    /// Sets the function that reaches other members. Later calls have no effect.
    pub(super) fn set_ask(&self, ask: AskMember) {
        let _ = self.0.ask.set(ask);
    }

    /// Sets the engine's type for nodes, which is [`BasicNode`] by default. The network accepts any type, and so cannot read a node itself.
    pub(super) fn set_node_type<N: MemberNode>(&self) {
        let _ = self.0.store_of.set(store_of::<N>);
    }

    /// Returns a function that finds the data folder in a node.
    pub(super) fn store_finder(&self) -> impl Fn(&dyn Any) -> Option<StoreId> + use<> {
        let set = Arc::clone(&self.0.store_of);
        move |node| set.get().copied().unwrap_or(store_of::<BasicNode>)(node)
    }

    /// Returns the reason if the disk is full or hangs.
    pub(super) fn blocked(&self) -> Option<String> {
        self.0.space.get()?.blocked()
    }

    /// Sets the voters. Later calls have no effect.
    pub(super) fn set_electorate(&self, electorate: Electorate) {
        let _ = self.0.electorate.set(electorate);
    }

    /// Checks that a request is meant for this folder.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the sender expects another folder, because the member has lost it.
    pub(super) fn check(&self, me: MemberId, expected: Option<StoreId>) -> Result<()> {
        let Some(expected) = expected else {
            return Ok(());
        };
        if expected == self.0.id {
            *lock(&self.0.expected) = None;
            *lock(&self.0.addressed_at) = Some(Instant::now());
            return Ok(());
        }
        let problem = self.lost(me, expected);
        // Members from before a recovery call with an outdated id, beside the current leader.
        if lock(&self.0.addressed_at).is_some_and(|at| at.elapsed() < ADDRESSED_FOR) {
            return Err(Status::failed_precondition(problem));
        }
        *lock(&self.0.expected) = Some(expected);
        if self.0.lost_line.permit().is_some() {
            tracing::error!("{}", OneLine(&problem));
        }
        Err(Status::failed_precondition(problem))
    }

    /// Returns whether the latest requests of other members were meant for another folder.
    #[must_use]
    pub fn is_unexpected(&self) -> bool {
        lock(&self.0.expected).is_some()
    }

    /// Returns the reason why this member does not take part in elections, and what the operator can do.
    #[must_use]
    pub fn problem(&self, me: MemberId) -> Option<String> {
        if let Some(expected) = *lock(&self.0.expected) {
            return Some(self.lost(me, expected));
        }
        self.is_in_doubt().then(|| self.doubted(me))
    }

    fn lost(&self, me: MemberId, expected: StoreId) -> String {
        format!(
            "member {me} has lost its data: the cluster knows its data folder {expected}, but the node was started with the folder {}; \
             mount the disk with the right folder and restart the node, or replace the member with `blixard member replace {me}`",
            self.0.id
        )
    }

    fn doubted(&self, me: MemberId) -> String {
        let voters = self.0.electorate.get();
        let voters: Vec<MemberId> =
            voters.map_or_else(Vec::new, |it| (it.voters)().into_keys().collect());
        let consequence = if voters == [me] {
            format!(
                "does not lead alone: stop the node; if it is still the only member, confirm its \
                 data with `node recover --force FILE`, where FILE is its configuration file; if \
                 the cluster has other members, run `blixard member replace {me}`"
            )
        } else {
            format!(
                "elects a leader only if all of {voters:?} answer: start the others, or use \
                 `node recover` if they are lost for ever"
            )
        };
        format!(
            "the data folder of member {me} is a copy that may be outdated, or has lost writes \
             through damage, so the member {consequence}"
        )
    }

    fn report_doubt(&self) {
        // The remedy depends on the voters, which the engine reports only after its task has started.
        if let Some(electorate) = self.0.electorate.get()
            && !(electorate.voters)().is_empty()
            && self.0.doubt_line.permit().is_some()
        {
            let problem = self.doubted(electorate.me);
            tracing::warn!("{}", OneLine(&problem));
        }
    }

    /// Returns whether this member may start elections. A single voter elects itself without a
    /// request, so that [`permits`](Self::permits) cannot stop it.
    pub(super) fn may_campaign(
        &self,
        me: MemberId,
        mut voters: impl Iterator<Item = MemberId>,
    ) -> bool {
        let may_campaign = !self.is_in_doubt() || voters.any(|id| id != me);
        if !may_campaign {
            self.report_doubt();
        }
        may_campaign
    }

    /// Checks that this member may accept requests of the leader with this vote.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` if the folder is in doubt, and the leader may have a successor.
    pub(super) async fn check_leader<C>(&self, vote: &VoteOf<C>) -> Result<()>
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        let is_followed = || {
            let followed = lock(&self.0.followed);
            let followed = followed
                .as_ref()
                .and_then(|it| it.downcast_ref::<LeaderIdOf<C>>());
            followed == Some(vote.leader_id())
        };
        if !self.is_in_doubt() || is_followed() {
            return Ok(());
        }
        // On a slow network, the leader cancels its heartbeat before the voters have answered. The
        // task then completes the check for the next heartbeat.
        let (folder, asked) = (self.clone(), vote.clone());
        let _ = spawn(async move {
            if folder.is_newest::<C>(&asked).await {
                *lock(&folder.0.followed) = Some(Box::new(asked.leader_id().clone()));
            }
        })
        .await;
        if is_followed() {
            return Ok(());
        }
        self.report_doubt();
        Err(Status::unavailable(
            "the data folder of this member may be outdated, and the other voters do not confirm \
             the leader: start them",
        ))
    }

    /// Returns whether a leader has a majority without this member, or no voter has a newer vote.
    async fn is_newest<C>(&self, vote: &VoteOf<C>) -> bool
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        let (Some(_), Some(electorate)) = (self.0.ask.get(), self.0.electorate.get()) else {
            // The application has not passed the folder to `Clients`.
            return true;
        };
        let leader = vote.leader_id();
        let request = lease_inquiry::<C>(electorate.me, leader);
        let ballot = self.ask(*leader.node_id(), None, request).await;
        // A leader that is in doubt rejects candidates for other reasons too.
        let answer = ballot
            .filter(|it| !it.is_in_doubt)
            .map(|it| it.answer.message);
        answer.is_some_and(|it| !it.vote_granted && it.vote == *vote)
            || self
                .all_voters::<C>(*leader.node_id(), |it| {
                    it.vote.leader_id().term() <= leader.term()
                })
                .await
    }

    /// Returns whether this member may take part in an election, as the candidate or as a voter.
    pub(super) async fn permits<C>(&self, request: &VoteRequest<C>) -> bool
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        if !self.is_in_doubt() || is_inquiry(request) {
            return true;
        }
        let is_permitted = self.all_agree(request).await;
        if !is_permitted {
            self.report_doubt();
        }
        is_permitted
    }

    /// Asks all voters but this member and the candidate, whose state is in the request.
    pub(super) async fn all_agree<C>(&self, request: &VoteRequest<C>) -> bool
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        let candidate = request.vote.leader_id();
        self.all_voters::<C>(*candidate.node_id(), |voter| {
            // A newer vote could be one that this member has granted and forgotten.
            voter.last_log_id <= request.last_log_id && voter.vote.leader_id() <= candidate
        })
        .await
    }

    /// Returns whether all voters but this member and `except` answer, and meet a condition.
    async fn all_voters<C>(
        &self,
        except: MemberId,
        holds: impl Fn(&VoteResponse<C>) -> bool,
    ) -> bool
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        let Some(electorate) = self.0.electorate.get() else {
            return false;
        };
        let me = electorate.me;
        let others = (electorate.voters)().into_iter();
        let others = others.filter(|(id, _)| *id != me && *id != except);
        let ballots = others.map(|(id, store)| self.ask(id, store, inquiry::<C>(me)));
        let mut ballots = join_all(ballots).await.into_iter();
        ballots.all(|ballot| ballot.is_some_and(|it| holds(&it.answer.message)))
    }

    /// Sends a pre-vote request. Returns `None` if the member does not answer.
    async fn ask<C>(
        &self,
        id: MemberId,
        store: Option<StoreId>,
        message: VoteRequest<C>,
    ) -> Option<Ballot<VoteResponse<C>>>
    where
        C: RaftTypeConfig<NodeId = u64>,
    {
        let (ask, electorate) = (self.0.ask.get()?, self.0.electorate.get()?);
        let message = encode(0, &WithStore { message, store }).ok()?;
        decode(&ask(id, message, electorate.patience).await.ok()?).ok()
    }

    /// Ends the doubt, because the member has caught up with the leader.
    pub(super) async fn confirm(&self) {
        let confirm = lock(&self.0.confirm).take();
        let Some(confirm) = confirm else {
            return;
        };
        match confirm.await {
            Ok(()) => tracing::info!("the data folder is up to date"),
            // The next start checks the folder again.
            Err(error) => {
                tracing::warn!(error = %OneLine(&error), "the data folder is up to date, but this cannot be recorded")
            }
        }
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Folder")
            .field("id", &self.0.id)
            .field("is_in_doubt", &self.is_in_doubt())
            .finish_non_exhaustive()
    }
}

/// Returns the data folder in the engine's information about a member, if that has the type `N`.
pub(super) fn store_of<N: MemberNode>(node: &dyn Any) -> Option<StoreId> {
    node.downcast_ref::<N>()?.info().store()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The values are replaced as a whole, so a panic cannot leave a partial change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Time for which a request for this folder outweighs requests for another one.
const ADDRESSED_FOR: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        sync::atomic::{AtomicBool, Ordering},
    };

    use blixard_rpc::Code;
    use openraft::LogId;

    use super::*;
    use crate::openraft::Types;
    use crate::openraft::machine::Nothing;

    type C = Types<Nothing>;

    /// State of a voter: its last log id and its vote, each as a term and an index or a member.
    type Voter = ((u64, u64), (u64, u64));

    /// Checks whether member 1, whose data folder is in doubt, takes part in an election. The candidate has the log (3, 30) and runs for term
    /// 4. Voters that are missing in `answers` are dead.
    #[track_caller]
    fn check(candidate: u64, voters: &[u64], answers: &[(u64, Voter)], expected: bool) {
        let folder = Folder::copied([1; 16].into(), async { Ok(()) });
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        folder.set_electorate(Electorate {
            me: 1,
            voters: Box::new(move || {
                voters
                    .iter()
                    .map(|id| (*id, Some([7; 16].into())))
                    .collect()
            }),
            patience: Duration::from_secs(1),
        });
        let answers: BTreeMap<u64, Voter> = answers.iter().copied().collect();
        folder.set_ask(Box::new(move |to, message, _| {
            let asked: WithStore<VoteRequest<C>> = decode(&message).unwrap();
            assert!(is_inquiry(&asked.message) && asked.store == Some([7; 16].into()));
            let answer = answers.get(&to).map(|((term, index), (vote, of))| {
                let last = Some(LogId::new_term_index(*term, *index));
                encode(
                    0,
                    &VoteResponse::<C>::new(VoteOf::<C>::new(*vote, *of), last, false),
                )
            });
            let dead = || Err(Status::unavailable("it is dead"));
            Box::pin(async move { Ok(answer.unwrap_or_else(dead)?) })
        }));
        let last = Some(LogId::new_term_index(3, 30));
        let request = VoteRequest::<C>::new(VoteOf::<C>::new(4, candidate), last);
        let permitted = futures_util::FutureExt::now_or_never(folder.permits(&request));
        assert_eq!(permitted, Some(expected));
    }

    #[test]
    fn a_copied_folder_takes_part_in_an_election_only_if_no_data_can_be_lost() {
        let old = ((3, 20), (3, 3));
        let same = ((3, 30), (3, 3));
        let newer = ((3, 31), (3, 3));
        // The candidate can be this member or another one.
        for (candidate, other) in [(1, 3), (2, 3)] {
            let voters = [1, 2, 3];
            let and = |state| [(2, same), (other, state)];
            check(candidate, &voters, &and(old), true);
            check(candidate, &voters, &and(same), true);
            check(candidate, &voters, &and(newer), false);
            check(candidate, &voters, &[(2, same)], false);
            // The voter has granted its vote to the same candidate, or has voted for itself.
            check(candidate, &voters, &and(((3, 30), (4, candidate))), true);
            check(candidate, &voters, &and(((3, 30), (4, 3))), false);
        }
        // A learner that does not know yet that it votes.
        check(2, &[2, 3], &[(3, same)], true);
        check(2, &[2, 3], &[], false);
    }

    #[tokio::test]
    async fn the_doubt_ends_once() {
        let recorded = Arc::new(AtomicBool::new(false));
        let record = Arc::clone(&recorded);
        let folder = Folder::copied([1; 16].into(), async move {
            record.store(true, Ordering::Relaxed);
            Ok(())
        });
        assert!(folder.is_in_doubt());
        folder.confirm().await;
        folder.confirm().await;
        assert!(!folder.is_in_doubt() && recorded.load(Ordering::Relaxed));
    }

    #[test]
    fn a_lost_folder_is_reported_until_the_cluster_knows_the_new_one() {
        let folder = Folder::new([1; 16].into());
        folder.check(2, None).unwrap();
        assert_eq!(folder.problem(2), None);
        let refused = folder.check(2, Some([9; 16].into())).unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        let problem = folder.problem(2).unwrap();
        for part in [
            "member 2 has lost its data",
            "mount the disk",
            "`blixard member replace 2`",
        ] {
            assert!(
                problem.contains(part) && refused.message().contains(part),
                "{problem}"
            );
        }
        folder.check(2, Some([1; 16].into())).unwrap();
        assert_eq!(folder.problem(2), None);
        folder.check(2, Some([9; 16].into())).unwrap_err();
        assert_eq!(folder.problem(2), None, "an outdated member was believed");
    }
}
