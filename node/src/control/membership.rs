//! Changes the address of a member.

use blixard_rpc::{Channel, Result, Status, runner::Transport, transport::grpc::GrpcPeer};

use super::{
    api::{Control as _, ControlClient},
    shared::Shared,
};
use crate::cluster::peers::check_addresses;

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
        Status::failed_precondition(format!(
            "node {node} does not answer at the new address: start it there first, after `blixard node repair addresses` on its host; if only UDP is blocked, use --grpc alone; nothing was changed ({})",
            status.message()
        ))
    };
    let dialler = shared.directory.dialler();
    let patience = 5 * shared.replica.patience();
    // Behind NAT, a node may not reach its own address. Its file then vouches for the address.
    let own = shared
        .directory
        .configured(node)
        .filter(|_| node == shared.id);
    if !iroh.is_empty() && own.is_none_or(|it| it.iroh != member.iroh) {
        dialler
            .check_iroh_address(&member, patience)
            .await
            .map_err(refused)?;
    }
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
            let ask = |channel: Result<Channel>| async {
                ControlClient::new(channel?)
                    .with(patience)
                    .certify(host.clone())
                    .await
            };
            if ask(dialler.connect_over(&member, Transport::Iroh))
                .await
                .is_err()
            {
                ask(shared.directory.channel(node)).await.map_err(refused)?;
            }
        }
    }
    for (transport, is_called) in [
        (Transport::Iroh, !iroh.is_empty() && node != shared.id),
        (
            Transport::Grpc,
            !grpc.is_empty() && own.is_none_or(|it| it.grpc != member.grpc),
        ),
    ] {
        if is_called {
            let client = ControlClient::new(dialler.connect_over(&member, transport)?);
            client.with(patience).leader().await.map_err(refused)?;
        }
    }
    membership.relocate(node, member.info()).await
}
