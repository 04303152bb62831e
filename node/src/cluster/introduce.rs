//! [`Introducer`]: learns the keys of members that have joined while this node was offline.

use std::{fmt, time::Duration};

use blixard_raft_transport::Transport;
use blixard_rpc::{
    CallOptions, Context, Peer, Result, status::OneLine, transport::iroh::EndpointId,
};
use blixard_services::{
    auth::Role,
    cluster::{ClusterAdmin as _, ClusterAdminClient, Member, MemberStatus, Operation, Outcome},
    status::{ClusterSource as _, NodeStatus as _, NodeStatusClient},
};
use tokio::time::sleep;

use super::{admission_store::AdmissionStore, directory::Directory, gate::Gate};
use crate::{config::MemberSettings, replica::Members};

/// Asks the known members for the others, as long as this node knows no leader.
///
/// All nodes learn new members from the log. A node that was offline when the current leader joined would refuse the log, because it does
/// not know the key of the leader. The Raft transport learns such keys itself. A node must also give them a role.
///
/// What another member says may be outdated. When this node has the log of the leader, it forgets the nodes that are not members.
pub(crate) struct Introducer {
    /// Status of the cluster.
    pub status: Members,
    /// Members, and channels to them.
    pub directory: Directory,
    /// Transport for Raft messages, which must know the members.
    pub transport: Transport,
    /// Roles of the members.
    pub gate: Gate,
    /// Peers that the cluster has admitted or removed.
    pub admissions: AdmissionStore,
}

impl Introducer {
    /// Learns members until the node stops.
    pub(crate) async fn run(self) {
        // The leader, and the last entry that it had when it was asked.
        let mut log_end = None;
        loop {
            match self.status.leader() {
                None => {
                    log_end = None;
                    self.ask_members().await;
                }
                Some(leader) if self.gate.has_introduced() => {
                    if log_end.is_none_or(|(of, _)| of != leader) {
                        let last = self.last_entry(leader).await.ok().flatten();
                        log_end = last.map(|last| (leader, last));
                    }
                    if let Some((_, last)) = log_end
                        && self.has_applied(last)
                        && let Err(error) = self.forget_strangers().await
                    {
                        tracing::warn!(error = %OneLine(&error), "the roles of nodes that are not members cannot be removed");
                    }
                }
                Some(_) => {}
            }
            sleep(INTERVAL).await;
        }
    }

    async fn ask_members(&self) {
        for known in self.transport.members() {
            let Ok(channel) = self.directory.channel(known.id()) else {
                continue;
            };
            // Asked before the list, so that the list is at least as new.
            let is_ahead = self.is_ahead(known.id()).await.unwrap_or_default();
            let known = ClusterAdminClient::new(channel);
            let cx = Context::with_deadline(DEADLINE);
            let Ok(answer) = known.forward(&cx, Operation::List).await else {
                continue;
            };
            let Outcome::List(list) = answer.outcome else {
                continue;
            };
            let members = list.members.iter();
            for member in members.filter(|it| it.status != MemberStatus::Joined) {
                if let Err(error) = self.introduce(member, is_ahead) {
                    tracing::warn!(member = member.id, error = %OneLine(&error), "a member is not known, and cannot be introduced");
                }
            }
        }
    }

    /// Returns whether a member that was not removed has applied all entries of this node. It then
    /// knows all removals that this node knows, so a removed node that it lists was added again.
    async fn is_ahead(&self, id: u64) -> Result<bool> {
        let key = self.directory.member(id)?.key.to_string();
        if self.gate.removed_keys().is_empty() || !self.gate.covers(&key, Role::Node) {
            return Ok(false);
        }
        let member = NodeStatusClient::new(self.directory.channel(id)?);
        Ok(member.with(DEADLINE).raft().await?.applied_index > self.status.raft()?.last_index)
    }

    fn introduce(&self, member: &Member, is_current: bool) -> Result<()> {
        // This node would refuse the leader, and with it the entry that ends its removal.
        let has_returned = is_current
            && member.status == MemberStatus::Leader
            && self.gate.removed_keys().contains(&member.key);
        let known = self
            .transport
            .members()
            .into_iter()
            .find(|it| it.id() == member.id);
        // The transport learns members by itself, but gives them no role. Another key for a known id can be outdated.
        let lacks_role =
            !self.directory.has_id(member.id) && !self.gate.covers(&member.key, Role::Node);
        let key = member
            .key
            .parse::<EndpointId>()
            .map(|it| Peer::Key(*it.as_bytes()));
        let is_known = known.is_some_and(|it| !(lacks_role && key.is_ok_and(|key| it.is(&key))));
        if is_known && !has_returned || member.id == self.transport.id() {
            return Ok(());
        }
        let Some(settings) = MemberSettings::of(member.id, &super::peers::member_info(member))
        else {
            return Ok(());
        };
        self.transport.set_member(settings.member()?)?;
        if has_returned {
            return self.gate.readmit(member.id, &member.key);
        }
        self.gate.introduce(member.id, &member.key)
    }

    /// Returns the index of the last entry in the leader's log, which contains all changes of the cluster up to now.
    async fn last_entry(&self, leader: u64) -> Result<Option<u64>> {
        if leader == self.transport.id() {
            return Ok(self.status.raft()?.last_index);
        }
        let leader = NodeStatusClient::new(self.directory.channel(leader)?);
        let options = CallOptions::new().deadline(DEADLINE);
        Ok(leader.with(options).raft().await?.last_index)
    }

    fn has_applied(&self, entry: u64) -> bool {
        let status = self.status.raft();
        status.is_ok_and(|it| it.applied_index.is_some_and(|applied| applied >= entry))
    }

    async fn forget_strangers(&self) -> Result<()> {
        // Members that have joined with a token get their role from the admission.
        self.admissions.refresh().await?;
        let strangers = self
            .gate
            .retain(|id, key| self.directory.is_member(id, key))?;
        for id in strangers {
            // Another node can have got the id in the meantime.
            if !self.directory.has_id(id) {
                self.transport.remove_member(id);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Introducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Introducer")
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

/// Interval between attempts.
const INTERVAL: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(2);
