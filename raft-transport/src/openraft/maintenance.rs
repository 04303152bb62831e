//! [`Membership::maintain`]: keeps a member in line with the replicated membership.

use std::{collections::BTreeMap, time::Duration};

use blixard_rpc::status::OneLine;
use futures_util::future::{join, join_all};
use openraft::{
    ChangeMembers, Precondition, RaftMetrics, ServerState,
    async_runtime::watch::WatchReceiver,
    storage::RaftStateMachine,
    vote::{RaftLeaderId, RaftVote},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{Member, MemberId, Transport};

use super::{
    conversions::StandardMembership,
    folder::Folder,
    member_info::MemberInfo,
    member_node::MemberNode,
    membership::{Membership, committed},
    observed::Observed,
    roster::{Roster, exchange},
    with_store::WithStore,
};

impl<C, SM> Membership<C, SM>
where
    C: StandardMembership<Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    /// Keeps this member in line with the replicated membership, until the engine stops. Call this function once for each engine, in a task
    /// of its own.
    ///
    /// - The transport learns the members whose [`MemberInfo`] has the field `key`, and forgets them when they are removed. It keeps the
    ///   members that it knows now, for example from a configuration file, and the addresses that the information lacks.
    /// - A member without a leader asks the others for members that have joined while it was away.
    /// - The leader adds the missing ids of data folders to the membership.
    /// - A member whose data folder is in doubt does not elect itself as the only voter, and gets
    ///   all its rights back when it has caught up.
    /// - A member that replaces a lost one starts no election while it reads old log entries.
    ///
    /// # Cancel safety
    /// Dropping the future stops the maintenance. The engine continues.
    pub async fn maintain(self) {
        let is_sure = !self.folder.as_ref().is_some_and(Folder::is_in_doubt);
        let (heard, roster) = watch::channel(Roster::new());
        tokio::select! {
            biased;
            _ = join(self.end_doubt(), self.follow(is_sure.then_some(true), roster)) => {}
            () = exchange(&self.raft, &self.transport, &heard, self.is_removed.subscribe()) => {}
            () = self.watch_progress() => {}
        }
    }

    /// Records the entries that this leader must apply, so that its condition knows how long they have waited. Never returns.
    async fn watch_progress(&self) {
        loop {
            sleep(RETRY).await;
            let now = self.metrics();
            if now.state.is_leader() {
                Observed::of(&self.raft)
                    .progress()
                    .aim(now.last_log_index, now.last_applied.map(|it| it.index));
            }
        }
    }

    /// Waits until this member has an entry that the leader has committed in its own term, and thus all entries that were committed before.
    async fn end_doubt(&self) {
        let Some(folder) = self.folder.as_ref().filter(|it| it.is_in_doubt()) else {
            return;
        };
        let mut metrics = self.raft.metrics();
        loop {
            let has_all = {
                let now = metrics.borrow_watched();
                let leader = now.vote.leader_id().to_committed();
                // The leader reports this entry. It is not read from the disk at the start.
                let committed = now.cluster_committed.as_ref();
                let of_this_term = committed.filter(|it| it.leader_id == leader);
                now.vote.is_committed()
                    && of_this_term.is_some()
                    && now.last_applied.as_ref() >= of_this_term
            };
            if has_all {
                folder.confirm().await;
                return;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// `may_elect` is `None` if the application may have disabled elections because of a doubt.
    async fn follow(&self, mut may_elect: Option<bool>, mut heard: watch::Receiver<Roster>) {
        let mut changes = self.raft.server_metrics();
        let mut redirected = self.redirected.subscribe();
        let mut members = FollowedMembers::new(&self.transport);
        let mut wakes = heard.clone();
        let mut recorded = Roster::new();
        while let Some(metrics) = self.announced_metrics().await {
            let voters = metrics.membership_config.voter_ids();
            let folder = self.folder.as_ref();
            let may_campaign = folder.is_none_or(|it| it.may_campaign(metrics.id, voters));
            // A member that replaces a lost one reads the log from the beginning. In the membership of an old entry, it could be a majority on
            // its own. Such an entry names the lost folder.
            let elects = may_campaign && self.is_named(&metrics);
            if may_elect.replace(elects) != Some(elects) {
                self.raft.runtime_config().elect(elects);
            }
            // While this member is behind, the membership may contain old addresses and keys.
            let is_current = metrics.cluster_committed.is_none()
                || metrics.local_committed >= metrics.cluster_committed;
            let is_forgotten = heard.has_changed().unwrap_or_default() && heard.borrow().is_empty();
            if is_current || is_forgotten {
                // A leader that removes itself leads until the change is committed.
                let nodes = metrics
                    .committed_membership_config
                    .nodes()
                    .chain(metrics.membership_config.nodes());
                recorded = nodes.map(|(id, node)| (*id, node.info())).collect();
            }
            let all = recorded
                .clone()
                .into_iter()
                .chain(heard.borrow_and_update().clone());
            members.update(
                &self.transport,
                all.map(|(id, info)| (id, self.redirected(id, info)))
                    .collect(),
            );
            let is_complete = match &self.folder {
                Some(folder) => self.add_missing_stores(folder, &metrics).await,
                None => true,
            };
            let changed = if is_current && is_complete && may_campaign {
                tokio::select! {
                    biased;
                    changed = changes.changed() => changed,
                    _ = redirected.changed() => Ok(()),
                    _ = wakes.changed() => Ok(()),
                }
            } else {
                timeout(RETRY, changes.changed()).await.unwrap_or(Ok(()))
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns the metrics when they contain the changes of `server_metrics`, which the engine publishes first. A task that such a change
    /// has woken could otherwise read the old state, and never be woken again. Returns `None` if the engine stops.
    async fn announced_metrics(&self) -> Option<RaftMetrics<C>> {
        let announced = self.raft.server_metrics();
        let is_announced = |all: &RaftMetrics<C>| {
            let it = announced.borrow_watched();
            (it.state, &it.vote) == (all.state, &all.vote)
                && it.membership_config == all.membership_config
                && it.committed_membership_config == all.committed_membership_config
        };
        self.raft.metrics().wait_until(is_announced).await.ok()
    }

    /// Returns whether the membership names the data folder of this member, or none.
    fn is_named(&self, metrics: &RaftMetrics<C>) -> bool {
        let own = metrics.membership_config.get_node(&metrics.id);
        let store = own.and_then(|node| node.info().store());
        let folder = self.folder.as_ref();
        store.is_none_or(|store| folder.is_none_or(|folder| folder.id() == store))
    }

    /// Adds the ids of data folders that are missing in the membership. Returns whether there is nothing left to do for this member.
    ///
    /// The documentation of `SetNodes` warns that it can split a cluster, because an address may lead to another node, which then votes for
    /// two members. That cannot happen here:
    ///
    /// - The change leaves the voters and their addresses as they are, and only adds a field. The transport identifies a member by its key.
    /// - An id only restricts who may answer as the member. It is never changed, except by removing the member and adding it again.
    /// - The folder has an entry of the leader's own term, and thus all entries that were committed before. So the id of an empty folder,
    ///   with which the member has replaced a lost one, is not added before the folder has all data.
    /// - The change applies only to the membership that was read.
    ///
    /// The engine keeps the streams to members whose information changes, so the clients of these streams learn the id from the responses.
    async fn add_missing_stores(&self, folder: &Folder, metrics: &RaftMetrics<C>) -> bool {
        let membership = &metrics.membership_config;
        // The application's type for nodes may have no place for the id.
        let has_place = |node: &C::Node| {
            node.clone()
                .with_info(node.info().with_store(folder.id()))
                .info()
                .store()
                .is_some()
        };
        let nodes = membership
            .nodes()
            .filter(|(_, node)| has_place(node))
            .map(|(id, node)| (*id, node.info()));
        let missing: Vec<(MemberId, MemberInfo)> =
            nodes.filter(|(_, info)| info.store().is_none()).collect();
        if metrics.state != ServerState::Leader || missing.is_empty() {
            return true;
        }
        // Wait for a change that is in progress, or was left incomplete by another leader.
        let Ok(_turn) = self.turn.try_lock() else {
            return false;
        };
        if membership.get_joint_config().len() > 1 {
            return false;
        }
        let leader = &metrics.vote.leader_id().to_committed();
        let found = missing.into_iter().map(|(id, info)| async move {
            if id == metrics.id {
                return Some((id, info.with_store(folder.id())));
            }
            let WithStore { message, store } = self.inquire(id).await.ok()?;
            let has_all = message
                .last_log_id
                .is_some_and(|it| it.leader_id == *leader);
            Some((id, info.with_store(store.filter(|_| has_all)?)))
        });
        let found = join_all(found).await.into_iter().flatten();
        let nodes: BTreeMap<MemberId, C::Node> = found
            .filter_map(|(id, info)| Some((id, membership.get_node(&id)?.clone().with_info(info))))
            .collect();
        if !nodes.is_empty() {
            let members: Vec<MemberId> = nodes.keys().copied().collect();
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: membership.log_id().clone(),
            };
            let change = ChangeMembers::SetNodes(nodes);
            match committed(self.raft.change_membership_if(change, true, [unchanged])).await {
                Ok(_) => tracing::info!(
                    ?members,
                    "the cluster knows the data folders of the members"
                ),
                Err(error) => {
                    tracing::debug!(error = %OneLine(&error), "the data folders of the members were not recorded")
                }
            }
        }
        false
    }
}

/// Members that the transport has learnt from the membership.
struct FollowedMembers {
    /// Members that the transport knew before.
    configured: BTreeMap<MemberId, Member>,
    learnt: BTreeMap<MemberId, Learnt>,
}

struct Learnt {
    /// What the application has told the transport about the member.
    given: Option<Member>,
    /// The recorded member, completed by `given`.
    set: Member,
}

impl FollowedMembers {
    fn new(transport: &Transport) -> Self {
        let configured = transport.members().into_iter();
        Self {
            configured: configured.map(|member| (member.id(), member)).collect(),
            learnt: BTreeMap::new(),
        }
    }

    /// Adds, updates and removes members. Unchanged members keep their connections.
    fn update(&mut self, transport: &Transport, members: Roster) {
        let mut learnt = BTreeMap::new();
        for (id, info) in members {
            let current = transport.shared().peer(id).map(|it| it.member.clone());
            let given = match self.learnt.get(&id) {
                Some(before) if current.as_ref() == Some(&before.set) => before.given.clone(),
                _ => current,
            };
            let Some(member) = info.member(id).transpose() else {
                continue;
            };
            let member = member.map(|it| given.iter().fold(it, Member::completed_by));
            match member.and_then(|it| transport.set_member(it.clone()).map(|()| it)) {
                Ok(set) => {
                    learnt.insert(id, Learnt { given, set });
                }
                Err(error) => {
                    tracing::warn!(member = id, error = %OneLine(&error), "the addresses of a member cannot be used")
                }
            }
        }
        for id in self.learnt.keys().filter(|id| !learnt.contains_key(id)) {
            match self.configured.get(id) {
                Some(member) => {
                    // The identity was accepted before.
                    let _ = transport.set_member(member.clone());
                }
                None => transport.remove_member(*id),
            }
        }
        self.learnt = learnt;
    }
}

/// Interval between attempts if members do not answer, or if this member is behind.
const RETRY: Duration = Duration::from_secs(1);
