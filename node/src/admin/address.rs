//! Changes the address of a member.

use std::{
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    path::Path,
    str::FromStr,
};

use blixard_rpc::Context;
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient};

use super::{client_folder::answers_at, member::change, status::Admin};
use crate::{Failure, cluster::peers::check_addresses, control::Control as _};

/// Changes the addresses of a member. `host` replaces the host in both, and keeps their ports.
pub(crate) async fn set(
    folder: &Path,
    id: u64,
    host: Option<String>,
    addresses: [Option<String>; 2],
) -> Result<String, Failure> {
    let host = host.map(|it| it.parse::<Host>()).transpose();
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

/// A host name or an IP address.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) ip: IpAddr,
}

impl Host {
    /// Returns the socket address with the port of an earlier address.
    pub(super) fn socket(&self, earlier: &str) -> Option<String> {
        Some(SocketAddr::new(self.ip, port(earlier)?).to_string())
    }

    /// Returns the URL with the port of an earlier one.
    pub(super) fn url(&self, earlier: &str) -> Option<String> {
        Some(match self.name.parse::<IpAddr>() {
            Ok(_) => format!("https://{}", self.socket(earlier)?),
            Err(_) => format!("https://{}:{}", self.name, port(earlier)?),
        })
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.trim().trim_matches(['[', ']']).to_owned();
        let all = (name.as_str(), 0).to_socket_addrs().into_iter().flatten();
        let ip = all
            .map(|it| it.ip())
            .filter(|it| !it.is_unspecified())
            .min_by_key(IpAddr::is_ipv6);
        Ok(Self {
            ip: ip.ok_or_else(|| format!("{text:?} has no address"))?,
            name,
        })
    }
}

fn port(address: &str) -> Option<u16> {
    address
        .trim_end_matches('/')
        .rsplit(':')
        .next()?
        .parse()
        .ok()
        .filter(|it| *it != 0)
}
