//! Changes the address of a member, and silences a node that was removed.

use std::time::Duration;

use blixard_rpc::{Context, Result, Status, runner::Transport, transport::grpc::GrpcPeer};
use blixard_services::vm::{VmHost, qemu::Qemu};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    api::{Control as _, ControlClient, Removal, needs_upgrade},
    publisher::{should_run, stop_copy},
    shared::Shared,
};
use crate::{cluster::peers::check_addresses, monitor::inventory::all_machines};

/// Changes the addresses of a member, after it has proved its key at the new ones. `certify` adds a
/// host to the certificate of this member.
pub(super) async fn set_address(
    shared: &Shared,
    node: u64,
    [iroh, grpc]: [String; 2],
    certify: impl FnOnce(String) -> Result<()>,
) -> Result<()> {
    check_addresses(&iroh, &grpc)?;
    shared.confirm().await?;
    let membership = shared.replica.membership();
    if node == shared.id && membership.step_down().await?.is_some() {
        return Err(Status::unavailable("another member checks the address"));
    }
    let mut member = shared.directory.member(node)?;
    member.iroh = iroh.parse().ok().or(member.iroh);
    member.grpc = Some(grpc.clone())
        .filter(|it| !it.is_empty())
        .or(member.grpc);
    let refused = |status: Status| {
        Status::failed_precondition(if needs_upgrade(&status) {
            format!("node {node} needs an upgrade; nothing was changed")
        } else {
            format!(
                "node {node} does not answer at the new address: start it there first; nothing was changed ({})",
                status.message()
            )
        })
    };
    let dialler = shared.directory.dialler();
    if !grpc.is_empty() {
        let host = grpc
            .parse::<GrpcPeer>()?
            .host()
            .trim_matches(['[', ']'])
            .to_owned();
        if node == shared.id {
            certify(host)?;
        } else {
            // gRPC refuses the new name until then.
            let channel = dialler
                .connect_over(&member, Transport::Iroh)
                .or_else(|_| shared.directory.channel(node))?;
            ControlClient::new(channel)
                .with(5 * shared.replica.patience())
                .certify(host)
                .await
                .map_err(refused)?;
        }
    }
    for (transport, address) in [(Transport::Iroh, &iroh), (Transport::Grpc, &grpc)] {
        if node != shared.id && !address.is_empty() {
            let client = ControlClient::new(dialler.connect_over(&member, transport)?);
            client
                .with(5 * shared.replica.patience())
                .leader()
                .await
                .map_err(refused)?;
        }
    }
    membership.relocate(node, member.info()).await
}

/// Asks the other members whether this node was removed, whenever it has no leader. A removed node
/// then calls nobody until a leader adds it again. Only while its machines run, it keeps asking,
/// because it may still be declared lost.
pub(crate) async fn watch_removal(shared: Shared, machines: Option<VmHost<Qemu>>) {
    loop {
        sleep(INTERVAL).await;
        let was_removed = shared.replica.is_removed();
        if !shared.is_formed() || shared.leader().is_some() && shared.directory.has_id(shared.id) {
            if was_removed {
                shared.replica.set_removed(false);
            }
            continue;
        }
        if was_removed && !runs_any(machines.as_ref()).await {
            continue;
        }
        let Some(removal) = ask(&shared).await else {
            announce(&shared).await;
            continue;
        };
        if let Some(host) = machines.as_ref().filter(|_| removal.is_lost)
            && let Err(status) = stop_all(host).await
        {
            tracing::warn!(%status, "a machine of this lost node cannot be stopped yet");
        }
        if !was_removed {
            tracing::warn!(
                kind = "member",
                "this node was removed from its cluster, and calls no member once its machines have stopped"
            );
            shared.replica.set_removed(true);
        }
    }
}

async fn runs_any(host: Option<&VmHost<Qemu>>) -> bool {
    let Some(host) = host else { return false };
    all_machines(host)
        .await
        .is_ok_and(|it| it.0.iter().any(should_run))
}

async fn ask(shared: &Shared) -> Option<Removal> {
    let others = shared
        .directory
        .members()
        .into_iter()
        .filter(|it| it.id != shared.id);
    let asked = others.map(|it| async move {
        ControlClient::new(shared.directory.channel_to(it)?)
            .removal(&Context::background())
            .await
    });
    join_all(asked)
        .await
        .into_iter()
        .flatten()
        .max_by_key(|it| it.is_lost)
}

/// Shows the members where this node is. It may have no leader because its address has changed.
async fn announce(shared: &Shared) {
    let members = shared.directory.members();
    let others = members.iter().filter(|it| it.id != shared.id);
    let dialled = join_all(others.map(|it| shared.directory.dialler().announce(it)));
    let _ = tokio::join!(timeout(shared.replica.patience(), dialled), sleep(INTERVAL));
}

async fn stop_all(host: &VmHost<Qemu>) -> Result<()> {
    let machines = all_machines(host).await?.0;
    join_all(machines.iter().map(|vm| stop_copy(host, vm)))
        .await
        .into_iter()
        .collect()
}

const INTERVAL: Duration = Duration::from_millis(500);
