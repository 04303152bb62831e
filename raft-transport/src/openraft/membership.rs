//! [`Membership`]: forms a cluster, and adds, removes and replaces the members of a running one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    sync::Arc,
    time::Duration,
};

use blixard_rpc::{Code, Result, Status, status::OneLine};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use openraft::{
    ChangeMembers, Instant as _, Raft, RaftMetrics, RaftTypeConfig, ServerState,
    async_runtime::watch::WatchReceiver,
    errors::{ChangeMembershipError, ClientWriteError, ForwardToLeader, RaftError},
    raft::{ClientWriteResponse, VoteResponse},
    storage::RaftStateMachine,
    type_config::alias::LogIdOf,
};
use tokio::{
    sync::{Mutex, MutexGuard, watch},
    time::{Instant, sleep, timeout},
};

use crate::{Member, MemberId, SendError, Transport};

use super::{
    codec::{decode, encode},
    conversions::StandardMembership,
    folder::Folder,
    framed::has_own_nodes,
    inquiry::inquiry,
    member_info::{MemberInfo, NAMES},
    member_node::MemberNode,
    observed::Observed,
    readers::{Subject, check},
    store_id::StoreId,
    with_store::WithStore,
};

/// Members of a cluster, and the operations that change them. Clones share the same state.
///
/// Changes are made by the leader. Other members return `FAILED_PRECONDITION` with the id of the leader. Each operation is idempotent: if it
/// fails or is cancelled, repeat it to complete it.
///
/// Run [`maintain`](Self::maintain) in a task of its own.
pub struct Membership<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    pub(super) raft: Raft<C, SM>,
    pub(super) transport: Transport,
    pub(super) folder: Option<Folder>,
    /// Held during a change, so that the changes of this member do not interleave.
    pub(super) turn: Arc<Mutex<()>>,
    /// The recorded information about members, and the information that replaces it on this member.
    pub(super) redirected: watch::Sender<BTreeMap<MemberId, (MemberInfo, MemberInfo)>>,
    pub(super) is_removed: watch::Sender<bool>,
}

/// Role of a member, and the information about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStanding {
    /// Information about the member in the replicated membership.
    pub info: MemberInfo,
    /// Whether the member votes. Other members are learners, which only replicate the log.
    pub is_voter: bool,
    /// Whether the member is the last known leader.
    pub is_leader: bool,
}

impl<C, SM> Membership<C, SM>
where
    C: StandardMembership<Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    /// Creates the membership of an engine and its transport.
    #[must_use]
    pub fn new(raft: Raft<C, SM>, transport: Transport) -> Self {
        Self {
            raft,
            transport,
            folder: None,
            turn: Arc::default(),
            redirected: watch::Sender::default(),
            is_removed: watch::Sender::default(),
        }
    }

    /// Sets the data folder of this member, so that its id becomes part of the membership.
    #[must_use]
    pub fn folder(mut self, folder: &Folder) -> Self {
        folder.set_node_type::<C::Node>();
        self.folder = Some(folder.clone());
        self
    }

    /// Returns the members that this member knows.
    #[must_use]
    pub fn members(&self) -> BTreeMap<MemberId, MemberStanding> {
        let metrics = self.metrics();
        let voters: BTreeSet<MemberId> = metrics.membership_config.voter_ids().collect();
        let members = metrics.membership_config.nodes();
        let members = members.map(|(id, node)| {
            let standing = MemberStanding {
                info: node.info(),
                is_voter: voters.contains(id),
                is_leader: metrics.current_leader == Some(*id),
            };
            (*id, standing)
        });
        members.collect()
    }

    /// Forms a cluster of these members, which must include this one. Needed once, on one of the members.
    ///
    /// The ids of the members' data folders are added to the information. Members that do not answer are added without an id, which the
    /// leader adds later.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if one of the members already belongs to a cluster, and `INVALID_ARGUMENT` if this member is missing
    /// or the addresses of a member that the transport does not know are invalid.
    pub async fn form(&self, members: BTreeMap<MemberId, MemberInfo>) -> Result<()> {
        let nodes = members
            .into_iter()
            .map(|(id, info)| (id, C::Node::default().with_info(info)));
        self.form_nodes(nodes.collect()).await
    }

    /// Same as [`form`](Self::form), with the application's own [type for nodes](MemberNode).
    ///
    /// # Errors
    /// Returns the errors of [`form`](Self::form).
    pub async fn form_nodes(&self, nodes: BTreeMap<MemberId, C::Node>) -> Result<()> {
        let _turn = self.turn().await?;
        let me = self.transport.id();
        for (id, node) in nodes
            .iter()
            .filter(|(id, _)| **id != me && self.transport.peer(**id).is_none())
        {
            // Only the recorded addresses lead to this member.
            node.info().member(*id)?;
        }
        let members = nodes.iter().map(|(&id, node)| async move {
            let info = node.info();
            if id == me {
                return Ok((id, self.own(info)));
            }
            let inquiry = async {
                loop {
                    match self.inquire(id).await {
                        Ok(answer) => return answer,
                        Err(_) => sleep(POLL).await,
                    }
                }
            };
            let patience = FORM_PATIENCE.max(self.transport.config().election_timeout * 2);
            let Ok(WithStore { message, store }) = timeout(patience, inquiry).await else {
                return Ok((id, info));
            };
            if message.last_log_id.is_some() {
                return Err(Status::failed_precondition(format!(
                    "member {id} already belongs to a cluster: add this member to it, or start member {id} with an empty data folder"
                )));
            }
            Ok((id, with_store(info, store)))
        });
        let members: Result<BTreeMap<_, _>> = join_all(members).await.into_iter().collect();
        let members = members?.into_iter();
        let nodes: BTreeMap<MemberId, C::Node> = members
            .map(|(id, info)| (id, nodes[&id].clone().with_info(info)))
            .collect();
        if !nodes.contains_key(&me) {
            return Err(Status::invalid_argument(format!(
                "member {me} can only form a cluster that it belongs to"
            )));
        }
        self.raft
            .initialize(nodes)
            .await
            .map_err(|error| match error {
                RaftError::APIError(_) => {
                    Status::failed_precondition(format!("member {me} already belongs to a cluster"))
                }
                RaftError::Fatal(error) => stopped(error),
            })
    }

    /// Adds a member: first as a learner, and as a voter when it has caught up. This can take minutes if the state is large.
    ///
    /// If the information has the fields `key` and `iroh` or `grpc`, all members learn from it how to reach the new member. Otherwise, their
    /// transports must know the member already.
    ///
    /// # Errors
    /// - `ALREADY_EXISTS` if the id, the key or the data folder belongs to another member
    /// - `UNAVAILABLE` if the new member or a majority of the voters does not answer
    /// - `FAILED_PRECONDITION` if this member is not the leader, or if the new member cannot read the log
    pub async fn add(&self, id: MemberId, info: MemberInfo) -> Result<()> {
        self.add_node(id, C::Node::default().with_info(info)).await
    }

    /// Same as [`add`](Self::add), with the application's own [type for nodes](MemberNode).
    ///
    /// # Errors
    /// Returns the errors of [`add`](Self::add), and `INVALID_ARGUMENT` if a member cannot read the node.
    pub async fn add_node(&self, id: MemberId, node: C::Node) -> Result<()> {
        let info = node.info();
        let _turn = self.turn().await?;
        let metrics = self.leading()?;
        check_unique(&metrics, id, &info)?;
        let known = metrics.membership_config.get_node(&id);
        let known = known.map(MemberNode::info);
        check_same(id, known.as_ref(), &info)?;
        if is_settled_voter(&metrics, id) {
            return Ok(());
        }
        self.check_majority(voters(&metrics)).await?;
        let info = self.introduce(id, info).await?;
        check_same(id, known.as_ref(), &info)?;
        if known.is_none() {
            self.check_history(id).await?;
        }
        self.admit(id, node.with_info(info)).await
    }

    /// Removes a member. Its data stays on its disk.
    ///
    /// # Errors
    /// - `FAILED_PRECONDITION` if the member is the last voter, or if this member is not the leader
    /// - `UNAVAILABLE` if a majority of the voters, or of the remaining voters, does not answer
    pub async fn remove(&self, id: MemberId) -> Result<()> {
        let _turn = self.turn().await?;
        let metrics = self.leading()?;
        self.expel(&metrics, id).await
    }

    /// Replaces a member that has lost its data: removes it, and adds the member that now runs under its id.
    ///
    /// Information without the fields `key`, `iroh` and `grpc` means that the member runs where it did before. The operation has no effect if
    /// the member still has its data folder. The application's fields stay, unless `info` sets them.
    ///
    /// # Errors
    /// Returns the errors of [`add`](Self::add) and [`remove`](Self::remove).
    pub async fn replace(&self, id: MemberId, info: MemberInfo) -> Result<()> {
        let _turn = self.turn().await?;
        let metrics = self.leading()?;
        if id == metrics.id {
            return Err(Status::failed_precondition(format!(
                "member {id} is the leader, so it has its data: transfer the leadership first if you want to replace it"
            )));
        }
        check_unique(&metrics, id, &info)?;
        let known = metrics.membership_config.get_node(&id);
        let node = known.cloned().unwrap_or_default();
        let known = known.map(MemberNode::info);
        let has_moved = ["key", "iroh", "grpc"]
            .into_iter()
            .any(|it| info.field(it).is_some());
        let info = match &known {
            Some(known) if has_moved => info.inheriting(known, &NAMES),
            Some(known) => MemberInfo::new(known.address())
                .inheriting(&info, &[])
                .inheriting(known, &["store"]),
            None => info,
        };
        self.check_majority(voters(&metrics)).await?;
        // The new member must be reachable before the old one is removed.
        let info = self.introduce(id, info).await?;
        let old_store = known.and_then(|known| known.store());
        if old_store.is_none() || old_store != info.store() {
            self.check_history(id).await?;
            self.expel(&metrics, id).await?;
        } else if is_settled_voter(&metrics, id) {
            return Ok(());
        }
        self.admit(id, node.with_info(info)).await
    }

    /// Changes the addresses of a member. Its key and its data folder stay, so no other node can answer for it. The application's
    /// fields stay, unless `info` sets them.
    ///
    /// # Errors
    /// - `NOT_FOUND` if there is no such member, and `ALREADY_EXISTS` if it has another key
    /// - `INVALID_ARGUMENT` if an address is invalid
    /// - `FAILED_PRECONDITION` if this member is not the leader
    pub async fn relocate(&self, id: MemberId, mut info: MemberInfo) -> Result<()> {
        let _turn = self.turn().await?;
        let node = self.leading()?.membership_config.get_node(&id).cloned();
        let node = node.ok_or_else(|| Status::not_found(format!("there is no member {id}")))?;
        let known = node.info();
        check_same(id, Some(&known), &info)?;
        for (name, value) in [("key", known.key().as_deref()), ("tls", known.field("tls"))] {
            if let Some(value) = value {
                info = info.with_field(name, value);
            }
        }
        let info = info.inheriting(&known, &["iroh", "grpc"]);
        info.member(id)?;
        self.change(
            ChangeMembers::SetNodes([(id, node.with_info(info))].into()),
            true,
        )
        .await
        .map(drop)
    }

    /// Notes that the cluster has removed this member, although its own log still lists it. [`maintain`](Self::maintain) then stops
    /// asking the others for new members.
    #[doc(hidden)]
    pub fn set_removed(&self, is_removed: bool) {
        self.is_removed.send_replace(is_removed);
    }

    /// Makes this member call another one at the addresses in `to`.
    ///
    /// This needs no leader, and so helps after the addresses of a majority have changed. The member
    /// must prove its recorded key there. The effect ends when the recorded addresses change, as they
    /// do with [`relocate`](Self::relocate), or when this member restarts.
    pub fn redirect(&self, id: MemberId, to: MemberInfo) {
        let recorded = self.members().remove(&id).map(|it| it.info);
        self.redirected.send_modify(|all| {
            all.remove(&id);
            all.extend(recorded.map(|from| (id, (from, to))));
        });
    }

    /// Returns the recorded information about a member with the addresses at which this member calls it.
    #[must_use]
    pub fn redirected(&self, id: MemberId, mut recorded: MemberInfo) -> MemberInfo {
        if let Some((from, to)) = self.redirected.borrow().get(&id)
            && ["key", "iroh", "grpc"]
                .iter()
                .all(|it| from.field(it) == recorded.field(it))
        {
            if let Some(key) = recorded.key() {
                recorded = recorded.with_field("key", key);
            }
            for name in ["iroh", "grpc"] {
                if let Some(address) = to.field(name) {
                    recorded = recorded.with_field(name, address);
                }
            }
        }
        recorded
    }

    /// Transfers the leadership to another voter, and waits until it leads.
    ///
    /// # Errors
    /// - `FAILED_PRECONDITION` if this member is not the leader, or if the other member does not vote
    /// - `UNAVAILABLE` if the member does not answer or does not become the leader in time
    pub async fn transfer(&self, id: MemberId) -> Result<()> {
        let _turn = self.turn().await?;
        if self.metrics().current_leader == Some(id) {
            return Ok(());
        }
        let metrics = self.leading()?;
        let voters = voters(&metrics);
        if !voters.contains(&id) {
            return Err(Status::failed_precondition(format!(
                "member {id} does not vote, so it cannot lead: choose one of {voters:?}"
            )));
        }
        self.check_majority([id].into()).await?;
        self.raft
            .trigger()
            .transfer_leader(id)
            .await
            .map_err(stopped)?;
        let wait = self.raft.wait(Some(PATIENCE));
        let leads = wait
            .metrics(
                |it| it.current_leader.is_some() && it.current_term > metrics.current_term,
                "a member was elected",
            )
            .await;
        // Another member wins if this one lacks the latest entries.
        leads
            .ok()
            .filter(|it| it.current_leader == Some(id))
            .map(drop)
            .ok_or_else(|| {
                Status::unavailable(format!(
                    "member {id} has not become the leader: see its log, and repeat the transfer"
                ))
            })
    }

    /// Transfers the leadership before a planned stop, so that the cluster needs no election timeout. The next leader is the first voter that
    /// answers and is up to date. Returns its id, or `None` if this member does not lead or is the only voter.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` if no other voter answers, and the errors of [`transfer`](Self::transfer).
    pub async fn step_down(&self) -> Result<Option<MemberId>> {
        let Ok(metrics) = self.leading() else {
            return Ok(None);
        };
        let mut others = voters(&metrics);
        others.remove(&metrics.id);
        if others.is_empty() {
            return Ok(None);
        }
        // A voter that is behind would delay all writes until it has caught up. At least one other voter has all committed entries.
        let committed = metrics.local_committed.as_ref().map(|it| it.index());
        let matched =
            |id: &MemberId| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index());
        others.retain(|id| matched(id) >= committed);
        let ask = |id| async move { (id, self.inquire(id).await) };
        let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
        while let Some((id, answer)) = answers.next().await {
            if answer.is_ok() {
                return self.transfer(id).await.map(|()| Some(id));
            }
        }
        Err(Status::unavailable(
            "no other voter answers and has all committed entries",
        ))
    }

    /// Waits until no other change is in progress.
    async fn turn(&self) -> Result<MutexGuard<'_, ()>> {
        timeout(PATIENCE, self.turn.lock()).await.map_err(|_| {
            Status::aborted(
                "another change of the members is in progress, perhaps because a new member receives its data: repeat the call later",
            )
        })
    }

    pub(super) fn metrics(&self) -> RaftMetrics<C> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Adds the data folder of this member to the information about it.
    fn own(&self, info: MemberInfo) -> MemberInfo {
        with_store(info, self.folder.as_ref().map(Folder::id))
    }

    /// Returns the state of the engine.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` with the id of the leader if this member does not lead.
    fn leading(&self) -> Result<RaftMetrics<C>> {
        let metrics = self.metrics();
        if metrics.state == ServerState::Leader {
            return Ok(metrics);
        }
        let leader = metrics.current_leader.filter(|it| *it != metrics.id);
        Err(not_leader(leader))
    }

    /// Asks a member for its data folder and its last log entry.
    pub(super) async fn inquire(
        &self,
        id: MemberId,
    ) -> Result<WithStore<VoteResponse<C>>, SendError> {
        let peer = self.transport.peer(id).ok_or_else(|| {
            SendError::Unreachable(Status::unavailable(format!(
                "its address and its key are not known: set the fields `key` and `iroh` or `grpc`, or add member {id} to the configuration"
            )))
        })?;
        let message = encode(0, &inquiry::<C>(self.transport.id()))?;
        let within = self.transport.config().election_timeout;
        let answer = peer.pre_vote(message, within).await?;
        Ok(decode(&answer)?)
    }

    /// Connects to a new member, and adds its data folder to the information about it. If this fails, the transport keeps the previous
    /// address and key.
    async fn introduce(&self, id: MemberId, info: MemberInfo) -> Result<MemberInfo> {
        let Some(member) = info.member(id)? else {
            return self.meet(id, info).await;
        };
        let previous = self.transport.members().into_iter();
        let previous = previous.filter(|it| it.id() == id).last();
        self.transport
            .set_member(previous.iter().fold(member, Member::completed_by))?;
        let met = self.meet(id, info).await;
        if met.is_err() {
            match previous {
                Some(previous) => self.transport.set_member(previous)?,
                None => self.transport.remove_member(id),
            }
        }
        met
    }

    /// Waits until a new member answers.
    async fn meet(&self, id: MemberId, info: MemberInfo) -> Result<MemberInfo> {
        let began = Instant::now();
        let store = loop {
            match self.inquire(id).await {
                Ok(answer) => break answer.store,
                Err(SendError::Refused(status)) if began.elapsed() > PATIENCE => {
                    return Err(Status::failed_precondition(format!(
                        "member {id} refuses this member: {}: if it has data of another cluster, start it with an empty data folder",
                        status.message()
                    )));
                }
                Err(error) if began.elapsed() > PATIENCE => {
                    return Err(Status::unavailable(format!(
                        "member {id} cannot be reached at {}: {error}: check that it runs, and that it knows this member",
                        OneLine(info.address())
                    )));
                }
                Err(_) => sleep(POLL).await,
            }
        };
        match (info.store(), store) {
            (Some(expected), Some(found)) if expected != found => Err(Status::failed_precondition(
                format!("member {id} runs with the data folder {found}, and not with {expected}"),
            )),
            _ => Ok(with_store(info, store)),
        }
    }

    /// Checks that a member with another folder has no entries that this cluster does not have. They would stay in its state machine.
    async fn check_history(&self, id: MemberId) -> Result<()> {
        let answer = self.inquire(id).await.map_err(|error| {
            Status::unavailable(format!("member {id} does not answer any more: {error}"))
        })?;
        let Some(last) = answer.message.last_log_id else {
            return Ok(());
        };
        let is_known = self.raft.with_raft_state(move |state| {
            let log = &state.log_ids;
            // The member receives a snapshot if this one has purged the entry. The snapshot replaces all data of the member.
            log.purged()
                .is_some_and(|purged| purged.index() > last.index() && *purged > last)
                || log.get(last.index()).as_ref() == Some(&last)
        });
        if is_known.await.map_err(stopped)? {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "member {id} has data that this cluster does not have: move its data folder away, start it with an empty one, and repeat the call"
        )))
    }

    /// Adds a member as a learner, waits until it has caught up, and lets it vote.
    async fn admit(&self, id: MemberId, node: C::Node) -> Result<()> {
        let observed = Observed::of(&self.raft);
        if has_own_nodes::<C>()
            && let Some(readers) = observed.unlike_readers()
        {
            check(readers, &self.transport, Subject::Node, &node).await?;
        }
        observed.progress().stopped.remove(&id);
        let node = [(id, node)].into();
        let added = self.change(ChangeMembers::AddNodes(node), true).await?;
        self.caught_up(id, added.log_id).await?;
        self.change(ChangeMembers::AddVoterIds([id].into()), true)
            .await?;
        tracing::info!(member = id, "the member votes");
        Ok(())
    }

    /// Removes a member, unless this was done before.
    async fn expel(&self, metrics: &RaftMetrics<C>, id: MemberId) -> Result<()> {
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        if membership.get_node(&id).is_none() && configs.len() == 1 {
            return Ok(());
        }
        let mut remaining = configs.last().cloned().unwrap_or_default();
        remaining.remove(&id);
        if remaining.is_empty() {
            return Err(Status::failed_precondition(format!(
                "member {id} is the last voter: add another member first"
            )));
        }
        let voters = voters(metrics);
        let change = if voters.contains(&id) || configs.len() > 1 {
            ChangeMembers::RemoveVoters([id].into())
        } else {
            ChangeMembers::RemoveNodes([id].into())
        };
        self.check_majority(voters).await?;
        self.check_majority(remaining).await?;
        self.change(change, false).await?;
        tracing::info!(member = id, "the member was removed");
        Ok(())
    }

    /// Changes the membership, and waits until the change is committed.
    async fn change(
        &self,
        change: ChangeMembers<MemberId, C::Node>,
        retain: bool,
    ) -> Result<ClientWriteResponse<C>> {
        committed(self.raft.change_membership(change, retain)).await
    }

    /// Waits until a majority of these voters has answered the leader recently.
    async fn check_majority(&self, voters: BTreeSet<MemberId>) -> Result<()> {
        let recent = (self.transport.config().election_timeout * 2).max(Duration::from_secs(1));
        let silent = |metrics: &RaftMetrics<C>| -> Vec<MemberId> {
            let answered = |id: &MemberId| {
                let at = metrics.heartbeat.as_ref().and_then(|it| *it.get(id)?);
                *id == metrics.id || at.is_some_and(|at| at.elapsed() < recent)
            };
            voters.iter().copied().filter(|id| !answered(id)).collect()
        };
        let is_majority = |metrics: &RaftMetrics<C>| silent(metrics).len() * 2 < voters.len();
        let wait = self.raft.wait(Some(recent));
        if wait
            .metrics(is_majority, "a majority answers")
            .await
            .is_ok()
        {
            return Ok(());
        }
        Err(Status::unavailable(format!(
            "a majority of the members {voters:?} must answer, but {:?} cannot be reached: start them, or remove lost members first",
            silent(&self.metrics())
        )))
    }

    /// Waits until a member has the entry `added`, and nearly all later entries. Removes a learner that cannot read the log.
    async fn caught_up(&self, id: MemberId, added: LogIdOf<C>) -> Result<()> {
        let mut changes = self.raft.metrics();
        let began = Instant::now();
        loop {
            let metrics = self.leading()?;
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|it| it.get(&id)?.clone());
            let last = metrics.last_log_index.unwrap_or_default();
            if matched.is_some_and(|it| it >= added && last.saturating_sub(it.index) <= LAG) {
                return Ok(());
            }
            let stop = Observed::of(&self.raft).progress().stopped.remove(&id);
            if let Some(cause) = stop.filter(|_| !voters(&metrics).contains(&id)) {
                self.expel(&metrics, id).await?;
                return Err(Status::failed_precondition(format!(
                    "member {id} was not added: start it with the program of the leader, and repeat the call: {cause}"
                )));
            }
            let answered = metrics.heartbeat.as_ref().and_then(|it| *it.get(&id)?);
            let silent = answered.map_or_else(|| began.elapsed(), |at| at.elapsed());
            if silent > PATIENCE {
                return Err(Status::unavailable(format!(
                    "member {id} has stopped answering before it had all data: it remains a learner; repeat the command when it runs, or remove it"
                )));
            }
            // Checks the time of the last answer although nothing changes.
            if let Ok(Err(_)) = timeout(Duration::from_secs(1), changes.changed()).await {
                return Err(stopped("it was shut down"));
            }
        }
    }
}

impl<C, SM> Clone for Membership<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn clone(&self) -> Self {
        Self {
            raft: self.raft.clone(),
            transport: self.transport.clone(),
            folder: self.folder.clone(),
            turn: Arc::clone(&self.turn),
            redirected: self.redirected.clone(),
            is_removed: self.is_removed.clone(),
        }
    }
}

impl<C, SM> fmt::Debug for Membership<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership")
            .field("transport", &self.transport)
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// Waits until a change of the membership is committed.
pub(super) async fn committed<C>(
    change: impl Future<Output = Result<ClientWriteResponse<C>, RaftError<C, ClientWriteError<C>>>>,
) -> Result<ClientWriteResponse<C>>
where
    C: RaftTypeConfig<NodeId = u64>,
{
    let Ok(changed) = timeout(PATIENCE, change).await else {
        return Err(Status::unavailable(format!(
            "the change was not committed within {PATIENCE:?}, because a majority of the voters did not answer; it may still take effect: \
             repeat the command"
        )));
    };
    changed.map_err(|error| match error {
        RaftError::Fatal(error) => stopped(error),
        RaftError::APIError(error) => match error {
            ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, .. }) => {
                not_leader(leader_id)
            }
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                Status::aborted("another change of the members is in progress: repeat the command")
            }
            error => Status::new(
                Code::Aborted,
                format!("the members were not changed: {error}: repeat the command"),
            ),
        },
    })
}

/// Checks that no other member has the key or the data folder.
fn check_unique<C>(metrics: &RaftMetrics<C>, id: MemberId, info: &MemberInfo) -> Result<()>
where
    C: StandardMembership<Node: MemberNode>,
{
    let mut others = metrics
        .membership_config
        .nodes()
        .filter(|(other, _)| **other != id);
    let duplicate = others.find_map(|(other, node)| {
        let mut pairs = identity(info).into_iter().zip(identity(&node.info()));
        let ((what, _), _) = pairs.find(|(new, other)| new.1.is_some() && new == other)?;
        Some((*other, what))
    });
    duplicate.map_or(Ok(()), |(other, what)| {
        Err(Status::already_exists(format!(
            "member {other} has the same {what} as the new member {id}: each member needs its own"
        )))
    })
}

/// Checks that the information about a new member does not contradict a known member of the same id.
fn check_same(id: MemberId, known: Option<&MemberInfo>, info: &MemberInfo) -> Result<()> {
    let mut pairs = identity(info)
        .into_iter()
        .zip(known.into_iter().flat_map(identity));
    let difference =
        pairs.find(|(new, known)| new.1.is_some() && known.1.is_some() && new != known);
    difference.map_or(Ok(()), |((what, _), _)| {
        Err(Status::already_exists(format!(
            "member {id} exists with another {what}: choose an unused id, or replace the member if it is lost"
        )))
    })
}

/// Returns the values that identify a member, with their names for people.
fn identity(info: &MemberInfo) -> [(&'static str, Option<String>); 2] {
    [
        ("key", info.key()),
        ("data folder", info.field("store").map(str::to_owned)),
    ]
}

fn with_store(info: MemberInfo, store: Option<StoreId>) -> MemberInfo {
    match store {
        Some(store) => info.with_store(store),
        None => info,
    }
}

fn voters<C>(metrics: &RaftMetrics<C>) -> BTreeSet<MemberId>
where
    C: RaftTypeConfig<NodeId = u64>,
{
    metrics.membership_config.voter_ids().collect()
}

/// Returns whether the member votes, and no change is incomplete.
fn is_settled_voter<C>(metrics: &RaftMetrics<C>, id: MemberId) -> bool
where
    C: StandardMembership,
{
    let configs = metrics.membership_config.get_joint_config();
    configs.len() == 1 && configs[0].contains(&id)
}

fn not_leader(leader: Option<MemberId>) -> Status {
    Status::failed_precondition(leader.map_or_else(
        || "there is no leader: a majority of the members must run and reach each other".to_owned(),
        |leader| format!("member {leader} is the leader: send the command to it"),
    ))
}

fn stopped(error: impl fmt::Display) -> Status {
    Status::unavailable(format!("the engine has stopped: {error}: restart the node"))
}

/// Time within which a member must answer, and a change must be committed.
const PATIENCE: Duration = Duration::from_secs(10);
/// Shortest time to wait for the data folders of the members of a new cluster. It is short, because the leader adds missing ones later.
const FORM_PATIENCE: Duration = Duration::from_millis(500);
/// Interval between attempts to reach a new member.
const POLL: Duration = Duration::from_millis(100);
/// Maximum number of entries that a new voter may lack. They are sent within milliseconds.
const LAG: u64 = 1000;

#[cfg(test)]
mod tests;
