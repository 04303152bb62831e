//! Changes the address of a member.

use blixard_rpc::{Result, Status, runner::Transport, transport::grpc::GrpcPeer};

use super::{
    api::{Control as _, ControlClient, needs_upgrade},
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
