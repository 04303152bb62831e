//! [`Directory`]: the current members of the cluster, and channels to them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use blixard_rpc::{Channel, Code, Result, Status, runner::Transport};
use blixard_services::node::{NodeHealth as _, NodeHealthClient};

use super::dialler::Dialler;
use crate::{config::MemberSettings, replica::Replica};

/// Members of the cluster according to the replicated membership. The configuration file of the node describes members about which the
/// membership contains only an address, because an earlier release has added them.
///
/// Clones share the same channels.
#[derive(Clone)]
pub(crate) struct Directory(Arc<Inner>);

struct Inner {
    replica: Arc<Replica>,
    configured: Vec<MemberSettings>,
    dialler: Dialler,
    /// Channels by the ids of their members, with the addresses for which they were created.
    channels: Mutex<BTreeMap<u64, (MemberSettings, Channel)>>,
}

impl Directory {
    /// Creates the directory of a replica, whose configuration file contains the members `configured`.
    #[must_use]
    pub(crate) fn new(
        replica: Arc<Replica>,
        configured: Vec<MemberSettings>,
        dialler: Dialler,
    ) -> Self {
        Self(Arc::new(Inner {
            replica,
            configured,
            dialler,
            channels: Mutex::default(),
        }))
    }

    /// Returns the members. Before the node belongs to a cluster, these are the members in its configuration file.
    #[must_use]
    pub(crate) fn members(&self) -> Vec<MemberSettings> {
        let membership = self.0.replica.membership();
        let members = membership.members();
        if members.is_empty() {
            return self.0.configured.clone();
        }
        let known = members.into_iter().filter_map(|(id, standing)| {
            MemberSettings::of(id, &membership.redirected(id, standing.info))
                .or_else(|| self.configured(id).cloned())
        });
        known.collect()
    }

    /// Returns whether the replicated membership contains a node with this id.
    #[must_use]
    pub(crate) fn has_id(&self, id: u64) -> bool {
        self.0.replica.membership().members().contains_key(&id)
    }

    /// Returns whether the replicated membership contains this node. Earlier releases add members without their keys.
    #[must_use]
    pub(crate) fn is_member(&self, id: u64, key: &str) -> bool {
        let members = self.0.replica.membership().members();
        members.get(&id).is_some_and(|member| {
            let known = member.info.field("key");
            known.is_none_or(|known| known.eq_ignore_ascii_case(key))
        })
    }

    /// Returns the remedy if a member is reached only at its address in the configuration file.
    pub(crate) fn outdated_address(&self) -> Option<String> {
        let membership = self.0.replica.membership();
        membership.members().into_iter().find_map(|(id, standing)| {
            let used = membership.redirected(id, standing.info.clone());
            let options = ["iroh", "grpc"]
                .into_iter()
                .filter_map(|it| Some(format!(" --{it} {}", used.field(it)?)));
            (used != standing.info).then(|| {
                format!(
                    "node {id} has moved: run `blixard member address {id}{}`",
                    String::from_iter(options)
                )
            })
        })
    }

    pub(crate) fn dialler(&self) -> &Dialler {
        &self.0.dialler
    }

    /// Returns whether another member answers within this time.
    pub(crate) async fn answers(&self, id: u64, within: Duration) -> bool {
        let Ok(channel) = self.channel(id) else {
            return false;
        };
        let answer = NodeHealthClient::new(channel).with(within).check().await;
        !answer.is_err_and(|it| matches!(it.code(), Code::Unavailable | Code::DeadlineExceeded))
    }

    /// Returns whether a transport reaches a node at the address in `to`, but not at the address in `from`. The node proves its key there.
    pub(crate) async fn has_moved(&self, from: &MemberSettings, to: &MemberSettings) -> bool {
        // iroh also finds a member at an address from which it has called, so gRPC needs its own test.
        for (over, differs) in [
            (Transport::Grpc, from.grpc != to.grpc),
            (Transport::Iroh, from.iroh != to.iroh),
        ] {
            if differs
                && self.answers_over(from, over).await == Some(false)
                && self.answers_over(to, over).await == Some(true)
            {
                return true;
            }
        }
        false
    }

    /// Returns `None` if this node or the member lacks the transport.
    async fn answers_over(&self, member: &MemberSettings, over: Transport) -> Option<bool> {
        let health = NodeHealthClient::new(self.0.dialler.connect_over(member, over).ok()?);
        let answer = health.with(self.0.replica.patience()).check().await;
        Some(!answer.is_err_and(|it| {
            matches!(
                it.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Unauthenticated
            )
        }))
    }

    /// Returns the description of a member in the configuration file.
    #[must_use]
    pub(crate) fn configured(&self, id: u64) -> Option<&MemberSettings> {
        self.0.configured.iter().find(|it| it.id == id)
    }

    /// Returns a member.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` with the known members if there is no member with this id.
    pub(crate) fn member(&self, id: u64) -> Result<MemberSettings> {
        let members = self.members();
        let known: Vec<u64> = members.iter().map(|it| it.id).collect();
        let member = members.into_iter().find(|it| it.id == id);
        member
            .ok_or_else(|| Status::not_found(format!("no node \"{id}\": this one knows {known:?}")))
    }

    /// Returns a channel to a member. If both transports are available, the channel follows the migration of a service.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such member, or if this node and the member have no transport in common.
    pub(crate) fn channel(&self, id: u64) -> Result<Channel> {
        if self.0.replica.is_removed() {
            return Err(Status::failed_precondition(
                "this node was removed from its cluster: call a member",
            ));
        }
        self.channel_to(self.member(id)?)
    }

    /// Returns the channel to a member, even if this node was removed.
    pub(crate) fn channel_to(&self, member: MemberSettings) -> Result<Channel> {
        let id = member.id;
        let mut channels = self
            .0
            .channels
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some((of, channel)) = channels.get(&id)
            && *of == member
        {
            return Ok(channel.clone());
        }
        let channel = self.0.dialler.connect(&member)?;
        channels.insert(id, (member, channel.clone()));
        Ok(channel)
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory")
            .field("configured", &self.0.configured)
            .finish_non_exhaustive()
    }
}
