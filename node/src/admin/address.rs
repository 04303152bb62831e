//! Changes the address of a member.

use std::path::Path;

use blixard_rpc::Context;
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient};

use super::{
    client_folder::answers_at,
    host_address::{Host, resolve},
    member::change,
    status::Admin,
};
use crate::{Failure, cluster::peers::check_addresses, control::Control as _};

/// Changes the addresses of a member. `host` replaces the host in both, and keeps their ports.
pub(crate) async fn set(
    folder: &Path,
    id: u64,
    host: Option<String>,
    addresses: [Option<String>; 2],
) -> Result<String, Failure> {
    let host = host.map(|it| Host::parse(&it, resolve)).transpose();
    let host =
        host.map_err(|why| format!("--host {why}; for other ports, use --iroh and --grpc"))?;
    change(folder, async |admin, cluster| {
        set_with(admin, cluster, folder, id, host, addresses).await
    })
    .await
}

async fn set_with(
    admin: &Admin,
    cluster: &ClusterAdminClient,
    folder: &Path,
    id: u64,
    host: Option<Host>,
    [iroh, grpc]: [Option<String>; 2],
) -> Result<String, Failure> {
    let members = cluster.list().await?.members;
    let mut member = members
        .iter()
        .find(|it| it.id == id)
        .cloned()
        .ok_or_else(|| {
            format!("the cluster has no node {id}: `blixard member ls` prints the members")
        })?;
    let iroh = iroh
        .or_else(|| host.as_ref()?.socket(&member.iroh))
        .unwrap_or_default();
    let grpc = grpc
        .or_else(|| host.as_ref()?.url(&member.grpc))
        .unwrap_or_default();
    check_addresses(&iroh, &grpc)?;
    for (field, new) in [(&mut member.iroh, &iroh), (&mut member.grpc, &grpc)] {
        if !new.is_empty() {
            field.clone_from(new);
        }
    }
    // A single node may reach itself at an address that its clients cannot use.
    if members.len() == 1 && !answers_at(folder, &member, admin.distance().await).await {
        return Err(format!("node {id} does not answer at the new address: start it there first; nothing was changed").into());
    }
    let cx = Context::background();
    admin
        .on_leader(async |it| it.set_address(&cx, id, iroh.clone(), grpc.clone()).await)
        .await?;
    Ok(format!(
        "node {id} is at {}",
        format!("{iroh} {grpc}").trim()
    ))
}
