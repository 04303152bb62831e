//! Silences a node that was removed, and stops the machines of a node that was declared lost.

use std::time::Duration;

use blixard_rpc::{CallOptions, Context, Result, Status};
use blixard_services::{
    status::{ClusterSource as _, Reachability},
    vm::{Qemu, VmHost},
};
use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, timeout};

use super::super::{
    api::{Control as _, ControlClient, Fate, Removal},
    hosts::Host,
    publisher::stop_copy,
    registry::{self, should_run},
    shared::Shared,
};
use crate::{cluster::gate::Gate, generation::is_earlier, monitor::inventory::all_machines};

/// Tells a node whether it still belongs to the cluster. `member` is its id if it is a member.
pub(crate) async fn verdict(
    shared: &Shared,
    gate: &Gate,
    cx: &Context,
    member: Option<u64>,
) -> Result<Removal> {
    // Members that do not reach the recovered cluster learn of it from each other.
    if let (Err(_), Some(term)) = (shared.check_generation(), shared.generation.term()) {
        return Ok(Removal {
            term,
            ..Removal::default()
        });
    }
    shared.check_current()?;
    let (term, index) = shared.replica.position();
    let answer = |is_member, is_lost| {
        Ok(Removal {
            is_lost,
            is_member,
            term,
            index,
        })
    };
    // A node that is added again is a member before it has its role.
    if let Some((id, store)) = member.zip(cx.metadata().get(FOLDER)) {
        let is_lost = shared.is_superseded(id, store);
        return answer(!is_lost, is_lost);
    }
    let Some(node) = gate.removed_node(cx.peer()) else {
        // A recovery drops members without removing their keys. Only callers that name their folder compare the position.
        return match cx.metadata().get(FOLDER) {
            Some(_) if is_earlier(1, term) => answer(false, false),
            _ => Err(Status::not_found("the caller was not removed")),
        };
    };
    let machines = registry::of_node(&shared.replica, node).await?;
    // If another host has taken the id, it may have restored the machines.
    let successor = shared
        .directory
        .member(node)
        .ok()
        .map(|it| it.key.to_string());
    let is_replaced = successor.is_some() && successor != gate.key_of(cx.peer());
    // In the stored format of `c824683`, only the machines are marked.
    let is_given_up = (Host::of(shared, node)?.is_lost || !machines.is_empty())
        && machines.iter().all(|it| it.fate != Fate::Kept);
    answer(false, is_replaced || is_given_up)
}

/// Asks the other members whether this node was removed. A removed node then calls nobody until a
/// leader adds it again. Only while its machines run, it keeps asking, because it may still be
/// declared lost.
///
/// A leader proves nothing: after `node recover`, the lost nodes can have a majority of their own.
pub(crate) async fn watch_removal(shared: Shared, machines: Option<VmHost<Qemu>>) {
    let (mut asked, mut removed_at) = (Instant::now(), None);
    loop {
        if shared.check_generation().is_err() && removed_at.is_none() {
            removed_at = shared.generation.term().map(|term| (term, 0));
            shared.replica.set_removed(true);
        }
        sleep(INTERVAL).await;
        let is_led = || shared.leader().is_some() && shared.directory.has_id(shared.id);
        if removed_at
            .take_if(|at| is_led() && *at < shared.replica.position())
            .is_some()
        {
            shared.replica.set_removed(false);
        }
        if !shared.is_formed()
            || is_led() && !misses_a_member(&shared) && asked.elapsed() < INTERVAL_WITH_LEADER
        {
            continue;
        }
        asked = Instant::now();
        if removed_at.is_some() && !runs_any(machines.as_ref()).await {
            continue;
        }
        let answers = ask(&shared).await;
        // A member that is behind may not know that this node was added again. A recovery skips many
        // terms, so its survivor is always ahead.
        let is_current = |it: &Removal| (it.term, it.index) >= shared.replica.position();
        let newest = answers
            .into_iter()
            .filter(is_current)
            .max_by_key(|it| (it.term, it.index, it.is_lost));
        let Some(removal) = newest.filter(|it| !it.is_member) else {
            if !is_led() {
                announce(&shared).await;
            }
            continue;
        };
        if let Some(host) = machines.as_ref().filter(|_| removal.is_lost)
            && let Err(status) = stop_all(host).await
        {
            tracing::warn!(%status, "a machine of this lost node cannot be stopped yet");
        }
        if removed_at.is_none() {
            tracing::warn!(
                kind = "member",
                "this node was removed from its cluster, and calls no member once its machines have stopped"
            );
            removed_at = Some((removal.term, removal.index));
            shared.replica.set_removed(true);
        }
    }
}

/// Returns whether this node leads, and a member does not follow. That member may have been recovered.
fn misses_a_member(shared: &Shared) -> bool {
    shared.leader() == Some(shared.id)
        && shared.replica.cluster().cluster().is_ok_and(|it| {
            it.members
                .iter()
                .any(|it| it.id != shared.id && it.reachable != Reachability::Reachable)
        })
}

/// Returns `true` unless the node knows that none of its guests runs.
async fn runs_any(host: Option<&VmHost<Qemu>>) -> bool {
    let Some(host) = host else { return false };
    let rests = all_machines(host)
        .await
        .is_ok_and(|it| !it.0.iter().any(should_run));
    !(rests && unrecorded_guests(host).await.is_ok_and(|it| it.is_empty()))
}

async fn unrecorded_guests(host: &VmHost<Qemu>) -> Result<Vec<Pid>> {
    let all = host.unrecorded().await?.into_iter();
    Ok(all
        .filter_map(|it| Pid::from_raw(it.process?.pid.cast_signed()))
        .collect())
}

async fn ask(shared: &Shared) -> Vec<Removal> {
    let asked = shared.others().map(|it| async move {
        let member = ControlClient::new(shared.directory.channel_to(it)?)
            .with(CallOptions::new().metadata(FOLDER, shared.replica.store_id().as_str()));
        let answer = member.removal(&Context::background()).await?;
        // This takes effect at once, while other members may take seconds to answer.
        if is_earlier(shared.replica.term(), answer.term) {
            shared.generation.learn(answer.term);
        }
        Ok::<_, Status>(answer)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Shows the members where this node is. It may have no leader because its address has changed.
async fn announce(shared: &Shared) {
    let others = Vec::from_iter(shared.others());
    let dialled = join_all(
        others
            .iter()
            .map(|it| shared.directory.dialler().announce(it)),
    );
    let _ = tokio::join!(timeout(shared.replica.patience(), dialled), sleep(INTERVAL));
}

async fn stop_all(host: &VmHost<Qemu>) -> Result<()> {
    let guests = unrecorded_guests(host).await;
    for guest in guests.iter().flatten() {
        // This fails if the process has just ended.
        let _ = kill_process(*guest, Signal::TERM);
    }
    let machines = all_machines(host).await?.0;
    join_all(machines.iter().map(|vm| stop_copy(host, vm)))
        .await
        .into_iter()
        .chain([guests.map(drop)])
        .collect()
}

/// Metadata of `Removal`: the id of the caller's data folder.
const FOLDER: &str = "blixard-folder";
const INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL_WITH_LEADER: Duration = Duration::from_secs(5);
