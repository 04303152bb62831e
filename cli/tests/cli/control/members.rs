//! Members that are replaced, or get other addresses and certificates.

use std::net::Ipv4Addr;

use blixard_harness::{lab, tools::installed};
use iroh_relay::server::{RelayConfig, Server, ServerConfig};

use super::Cluster;

#[tokio::test]
async fn a_grown_cluster_changes_its_first_node_an_address_and_its_authority() {
    if !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(1, "").await;
    cluster.form().await;
    cluster
        .ok("blixard node join $(blixard node token --role viewer) viewer")
        .await;
    for id in 2..=3 {
        cluster.join(id).await;
    }
    cluster
        .ok("grep 'created the token.*caller=' 1.log && grep 'has joined.*caller=' 1.log")
        .await;
    cluster
        .until("blixard kv put a 1 && blixard kv get a -C viewer -n 3")
        .await;

    cluster.kill(1).await;
    cluster
        .says("node replace-authority", 1, "node 1 does not answer")
        .await;
    cluster.ok("rm -r c/node-1/data").await;
    cluster.up(1).await;
    cluster
        .until("blixard member replace 1 --yes && blixard kv get a -n 1")
        .await;

    let address = "member address 2 --host 127.0.42.9";
    cluster.says(address, 1, "nothing was changed").await;
    cluster.kill(2).await;
    cluster
        .ok("sed -i s/127.0.42.2:/127.0.42.9:/ c/node-2/node*.toml")
        .await;
    cluster.up(2).await;
    cluster.until(&format!("blixard {address}")).await;
    cluster.until("blixard kv get a -C viewer -n 2").await;

    let health = "health https://127.0.42.9:7420 --cacert c/admin/authority.pem \
                  --cert viewer/client/certificate.pem --cert-key viewer/client/key.pem";
    cluster.until(&format!("blixard {health}")).await;
    cluster
        .says("node replace-authority", 0, "refuse the old")
        .await;
    cluster.says(health, 3, "certificate").await;
    cluster
        .until(&format!("blixard kv get a -C viewer && blixard {health}"))
        .await;
    // The other members open new connections without a restart.
    cluster.kill(2).await;
    cluster.up(2).await;
    cluster.until("blixard member lead 2").await;

    // No file of another node describes the last one.
    cluster.until("blixard member rm 3").await;
    cluster
        .until("blixard member add 3 && blixard kv get a -n 3")
        .await;
}

#[tokio::test]
async fn certificates_from_a_wrong_clock_are_replaced() {
    if !installed("faketime") || !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(1, "").await;
    for offset in ["+2y", "-2y"] {
        cluster.kill(1).await;
        cluster
            .ok(&format!(
                "rm -r c && faketime -f {offset} blixard node init c --host node-1=127.0.42.1"
            ))
            .await;
        cluster.up(1).await;
        cluster.form().await;
    }
}

#[tokio::test]
async fn a_node_that_knows_only_the_removal_of_the_leader_catches_up() {
    if !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(4, "").await;
    cluster.form().await;
    cluster
        .until("blixard member lead 2 && blixard member rm 4 && [ -e c/node-1/data/revoked ]")
        .await;
    cluster.kill(1).await;
    cluster
        .until("blixard member add 4 && blixard member lead 4")
        .await;
    cluster.up(1).await;
    cluster
        .until("blixard node status && blixard member lead 1")
        .await;
    cluster
        .until("blixard member rm 4 && blixard node status")
        .await;
}

#[tokio::test]
async fn the_successor_of_a_lost_node_gets_the_relays() {
    if !lab::enter() {
        return;
    }
    let mut config = ServerConfig::default();
    config.relay = Some(RelayConfig::new((Ipv4Addr::LOCALHOST, 0)));
    let relay = Server::spawn(config).await.unwrap();
    let url = format!("http://{}", relay.http_addr().unwrap());
    let mut cluster = Cluster::unformed(3, &format!("--relay {url}")).await;
    cluster.form().await;
    cluster.until("blixard member lead 1").await;
    cluster.kill(3).await;
    cluster
        .until("blixard member replace 3 --yes | grep -oP 'join \\K\\S+(?= FOLDER)' >token")
        .await;
    cluster
        .ok("rm -r c/node-3 && blixard node join @token c/node-3 --listen 127.0.42.9 --port 7490")
        .await;
    cluster.ok(&format!("grep {url} c/node-3/node*.toml")).await;
    cluster.up(3).await;
    cluster.until("blixard member lead 3").await;
}
