//! Checks of destructive steps. They run on the nodes, because a client may not reach a healthy host.

use std::time::Duration;

use blixard_rpc::{Code, Result, Status, status::OneLine};
use blixard_services::loss::Action;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::super::{
    api::{Control as _, Fate},
    holdings::Holdings,
    hosts::Host,
    registry,
    shared::Shared,
};
use crate::{certificates::Holder, cluster::Departure, replica::Replica};

/// Checks on the leader that a member may leave. `own` belongs to the leader.
pub(crate) async fn check_departure(
    shared: Shared,
    own: Holdings,
    id: u64,
    how: Departure,
) -> Result<()> {
    match how {
        Departure::Orderly => check_lossless(&shared, &own, id).await?,
        Departure::Replaced if is_alive(&shared, id).await => {
            check_lossless(&shared, &own, id).await?
        }
        Departure::Replaced => check_empty(&shared.replica, id).await?,
        Departure::Lost if is_alive(&shared, id).await => {
            return Err(Status::failed_precondition(format!(
                "node {id} answers the members: use `blixard member drain {id}`, or switch its host off first; nothing was changed"
            )));
        }
        Departure::Forced | Departure::Lost => {}
    }
    // The mark of an earlier loss would stop the machines of this removal.
    shared
        .change(|shared| async move { Host::edit(&shared, id, |it| it.is_lost = false).await })
        .await
}

/// Checks that the cluster would lose nothing with a node.
async fn check_lossless(shared: &Shared, own: &Holdings, id: u64) -> Result<()> {
    check_empty(&shared.replica, id).await?;
    let lost = match id == shared.id {
        true => own.losses(&Action::Leave).await,
        false => shared.losses(id, Action::Leave).await,
    };
    if lost.is_empty() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the cluster would lose {} with node {id}: start or repair that node, copy its images with `blixard image get`, \
         or give that up with `blixard member rm {id} --force`; nothing was changed",
        OneLine(lost.join(", "))
    )))
}

/// Checks that the cluster knows no machine on a node.
pub(crate) async fn check_empty(replica: &Replica, id: u64) -> Result<()> {
    // The node may be about to report that its last machine has left.
    let end = Instant::now() + replica.patience();
    loop {
        let machines = registry::of_node(replica, id).await?;
        let kept = machines.iter().filter(|it| it.fate == Fate::Kept);
        let names = Vec::from_iter(kept.map(|it| it.vm.name.as_str())).join(", ");
        if names.is_empty() {
            return Ok(());
        }
        if Instant::now() > end {
            return Err(Status::failed_precondition(format!(
                "node {id} has the machines {}: move them with `blixard member drain {id}`, give them up with `blixard member lost {id}`, or leave them \
                 there with `blixard member rm {id} --force`; nothing was changed",
                OneLine(&names)
            )));
        }
        sleep(PAUSE).await;
    }
}

/// Returns whether any member reaches a node.
async fn is_alive(shared: &Shared, id: u64) -> bool {
    let patience = shared.replica.patience();
    if id == shared.id || shared.directory.answers(id, patience).await {
        return true;
    }
    let witnesses = shared.others().filter(|it| it.id != id);
    let asked = witnesses.map(|it| async move {
        shared
            .client(it.id)?
            .with(2 * patience)
            .probe(Duration::ZERO)
            .await
    });
    let mut contacts = join_all(asked).await.into_iter().flatten().flatten();
    contacts.any(|it| it.node == id && it.error.is_none())
}

/// Checks that all other members trust an authority before this member takes a certificate from it,
/// and that they have such certificates before this member trusts it `alone`.
pub(crate) async fn check_authority(
    shared: &Shared,
    own: &Holder,
    authority: &str,
    alone: bool,
) -> Result<()> {
    if own.tls.is_none() {
        return Ok(());
    }
    for id in shared.others().map(|it| it.id) {
        // An authority is its own issuer, so exactly the members that use it leave it unchanged.
        let is_ready = match shared
            .client(id)?
            .credentials(authority.to_owned(), true)
            .await
        {
            Ok(it) => it.authorities.contains(authority) && (!alone || it.certificate == authority),
            // The member has no key of an authority yet, or does not use TLS.
            Err(status) => status.code() == Code::FailedPrecondition,
        };
        if !is_ready {
            return Err(Status::failed_precondition(format!(
                "node {id} has not confirmed the new authority: start it, and run `blixard node replace-authority`"
            )));
        }
    }
    Ok(())
}

const PAUSE: Duration = Duration::from_millis(100);
