//! Connects guests to the network of their node: checks bridges and addresses, and manages tap interfaces.
//!
//! QEMU has a helper for bridges, but its sandbox cannot start programs. The daemon therefore creates a tap interface that belongs to its
//! user, which QEMU opens without privileges.

use std::{
    env,
    net::{Ipv4Addr, UdpSocket},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use blixard_rpc::{Result, Status};
use serde_json::Value;
use tokio::process::Command;

use super::{
    config::QemuConfig,
    system::{NET_ADMIN, capabilities},
};
use crate::vm::api::{Hardware, Network};

/// Checks that the configuration allows the bridge and the addresses, and that the node has them.
pub(super) async fn check(config: &QemuConfig, hardware: &Hardware) -> Result<()> {
    let refused = |why| Err(Status::failed_precondition(why));
    let addresses = hardware
        .port_addresses
        .values()
        .filter_map(|it| it.parse::<Ipv4Addr>().ok());
    for address in addresses.filter(|it| *it != Ipv4Addr::LOCALHOST) {
        if !config.port_addresses.contains(&address) {
            return refused(format!(
                "the node lets no port listen on {address}: add the address to `vm.port_addresses` in its file and restart it, or edit the machine"
            ));
        }
        if let Err(error) = UdpSocket::bind((address, 0)) {
            return refused(format!("the node cannot listen on {address}: {error}"));
        }
    }
    if hardware.network != Network::Bridge {
        return Ok(());
    }
    let bridge = &hardware.bridge;
    if !config.bridges.contains(bridge) {
        return refused(format!(
            "the node lets no machine join the bridge {bridge}: add it to `vm.bridges` in its file and restart it, or edit the machine"
        ));
    }
    if capabilities("CapEff") & NET_ADMIN == 0 {
        return refused(format!(
            "the node needs CAP_NET_ADMIN to connect machines to the bridge {bridge}"
        ));
    }
    mtu_of(bridge).await.map(drop)
}

/// Returns the name of the tap interface of the machine with this folder. Two nodes on one host use different names.
pub(super) fn tap_name(folder: &Path) -> String {
    format!(
        "bx{:.13}",
        blake3::hash(folder.as_os_str().as_bytes())
            .to_hex()
            .as_str()
    )
}

/// Creates a tap interface on the bridge, in place of one that an earlier process has used.
pub(super) async fn attach(tap: &str, hardware: &Hardware) -> Result<()> {
    let (mtu, user) = (
        mtu_of(&hardware.bridge).await?,
        rustix::process::geteuid().as_raw().to_string(),
    );
    detach(tap).await;
    ip(&["tuntap", "add", "dev", tap, "mode", "tap", "user", &user]).await?;
    // A bridge takes the lowest address and the lowest MTU of its ports. Neither may change for the node.
    let address = format!(
        "fe:ff:{}:{}:{}:{}",
        &tap[2..4],
        &tap[4..6],
        &tap[6..8],
        &tap[8..10]
    );
    ip(&[
        "link",
        "set",
        "dev",
        tap,
        "address",
        &address,
        "mtu",
        &mtu,
        "master",
        &hardware.bridge,
        "up",
    ])
    .await
    .map(drop)
}

/// Removes a tap interface, unless it does not exist or a process still has it open.
pub(super) async fn detach(tap: &str) {
    let _ = ip(&["tuntap", "del", "dev", tap, "mode", "tap"]).await;
}

async fn mtu_of(bridge: &str) -> Result<String> {
    let bridges: Vec<Value> =
        serde_json::from_slice(&ip(&["-json", "link", "show", "type", "bridge"]).await?)
            .unwrap_or_default();
    let found = bridges.iter().find(|it| it["ifname"] == bridge);
    found.map(|it| it["mtu"].to_string()).ok_or_else(|| {
        Status::failed_precondition(format!(
            "the host of the node has no bridge {bridge}: create it, or edit the machine"
        ))
    })
}

async fn ip(arguments: &[&str]) -> Result<Vec<u8>> {
    let path = env::var("PATH").unwrap_or_else(|_| "/usr/bin".to_owned()) + ":/usr/sbin:/sbin";
    let why = match Command::new("ip")
        .env("PATH", path)
        .args(arguments)
        .output()
        .await
    {
        Ok(output) if output.status.success() => return Ok(output.stdout),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("{error}; install iproute2"),
    };
    Err(Status::failed_precondition(format!(
        "`ip {}` has failed: {why}",
        arguments.join(" ")
    )))
}
