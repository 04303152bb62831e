//! [`Roster`]: the members that another member knows.
//!
//! Members learn each other from the log. A member that was down when its current leader joined would refuse that log, because it does not
//! know the leader's key. So a member without a leader asks the members that it knows for the others.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use openraft::{
    Raft, async_runtime::watch::WatchReceiver as _, raft::VoteResponse, storage::RaftStateMachine,
    type_config::alias::LogIdOf,
};
use tokio::{sync::watch, time::sleep};

use super::format::postcard;
use super::{
    codec::{decode, encode},
    conversions::StandardMembership,
    format::Part,
    inquiry::inquiry,
    member_info::MemberInfo,
    member_node::MemberNode,
    observed::Observed,
    with_store::{Noted, Notes},
};
use crate::{MemberId, Transport, state::Refused};

pub(super) type Roster = BTreeMap<MemberId, MemberInfo>;

/// Answers other members with the roster of this one, and keeps `heard` at a roster that is ahead of the own log. Never returns.
pub(super) async fn exchange<C, SM>(
    raft: &Raft<C, SM>,
    transport: &Transport,
    heard: &watch::Sender<Roster>,
    is_removed: watch::Receiver<bool>,
) where
    C: StandardMembership<Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    let (observed, metrics) = (Observed::of(raft), raft.server_metrics());
    let _ = observed.roster.set(Box::new(move || {
        let members = metrics.borrow_watched().membership_config.clone();
        let roster = Roster::from_iter(
            members
                .nodes()
                .map(|(id, node)| (*id, node.info().for_transport())),
        );
        postcard::to_vec(&(Part(members.log_id()), roster))
            .unwrap_or_default()
            .into()
    }));
    let (mut heard_at, mut strangers) = (None, 0);
    loop {
        sleep(INTERVAL).await;
        let now = raft.metrics().borrow_watched().clone();
        let own = &now.membership_config;
        let is_member = own.get_node(&now.id).is_some();
        let before = std::mem::replace(
            &mut strangers,
            transport.shared().refused.of(Refused::Stranger).get(),
        );
        let mut roster = heard.borrow().clone();
        // A node outside of a cluster asks only when a stranger calls, who may be its first leader.
        let is_inside = is_member && !*is_removed.borrow();
        if !observed.progress().has_majority() && (is_inside || strangers > before) {
            let known = transport.members().into_iter().map(|it| it.id());
            // A removed member may still be configured, but is no longer trusted.
            let trusted = known
                .filter(|id| !is_member || own.get_node(id).is_some() || roster.contains_key(id));
            let answers = join_all(trusted.map(|id| ask::<C>(transport, id)))
                .await
                .into_iter()
                .flatten();
            if let Some(newest) = answers
                .filter(|it| it.0 >= *own.log_id())
                .max_by_key(|it| it.0.clone())
            {
                (heard_at, roster) = newest;
            }
        }
        if now.last_applied >= heard_at {
            // The own log now contains that membership, or has replaced it.
            roster.clear();
        }
        if *heard.borrow() != roster {
            heard.send_replace(roster);
        }
    }
}

/// Returns the roster of a member, with the log id of its membership.
async fn ask<C: StandardMembership>(
    transport: &Transport,
    id: MemberId,
) -> Option<(Option<LogIdOf<C>>, Roster)> {
    let notes = Notes {
        wants_roster: true,
        ..Notes::default()
    };
    let request = encode(0, &Noted(inquiry::<C>(transport.id()), Some(notes))).ok()?;
    let answer = transport
        .peer(id)?
        .pre_vote(request, transport.config().election_timeout)
        .await
        .ok()?;
    let Noted::<VoteResponse<C>>(_, notes) = decode(&answer).ok()?;
    let (Part(log_id), roster) = postcard::from_bytes(&notes?.roster).ok()?;
    Some((log_id, roster))
}

const INTERVAL: Duration = Duration::from_secs(1);
