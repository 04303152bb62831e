//! Removed keys get no role from failed commands, from configuration files, or from a crash.

use std::{fs, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::admin::join::join;
use blixard_node::{layout::Layout, replica::api::Node as _};
use blixard_rpc::{
    Channel, Code, Context, Layer as _, Pool,
    middleware::Retry,
    transport::iroh::{IrohConnector, SecretKey, bind, presets},
};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, NewMember, NewToken, Operation, PeerRole},
    node::{NodeHealth as _, NodeHealthClient},
};

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_successful_addition_gives_a_role() {
    let (mut cluster, admin) = start("failed-add", 2).await;
    let second = cluster.called_by(cluster.layout.secret(2).unwrap()).await;
    assert!(has_role(&second).await);
    patiently(admin.remove(2)).await.unwrap();
    cluster.processes.kill(2).await.unwrap();
    // Each attempt waits ten seconds for the node.
    let once = Retry::new()
        .max_attempts(1)
        .layer(cluster.admin.channels[&1].clone());
    let once = ClusterAdminClient::new(Channel::new(once));
    patiently(once.add(member(2))).await.unwrap_err();
    assert!(!has_role(&second).await);

    let secret = SecretKey::generate();
    let described = NewMember {
        key: secret.public().to_string(),
        iroh: cluster.layout.members[1].iroh.to_string(),
        ..member(7)
    };
    patiently(once.add(described)).await.unwrap_err();
    assert!(!has_role(&cluster.called_by(secret).await).await);
    assert_eq!(admin.list().await.unwrap().members.len(), 1);

    cluster.processes.start(&cluster.layout, 2).await.unwrap();
    assert!(patiently(admin.add(member(2))).await.unwrap().changed);
    until_role(&second).await;
    patiently(admin.transfer(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_configuration_file_does_not_bring_back_a_replaced_key() {
    let (cluster, admin) = start("outdated", 2).await;
    let mut secrets = vec![cluster.layout.secret(2).unwrap()];
    // Two machines join to replace the node, and never start.
    for _ in 0..2 {
        let token = NewToken {
            role: PeerRole::Node,
            id: Some(2),
            replace: true,
            ..NewToken::default()
        };
        let folder = joined(&admin, token).await;
        let secret = fs::read_to_string(folder.path().join("2/secret"));
        secrets.push(secret.unwrap().parse().unwrap());
    }
    patiently(admin.remove(2)).await.unwrap();
    let status = patiently(admin.add(member(2))).await.unwrap_err();
    assert!(status.message().contains("was revoked"), "{status}");
    let store = cluster.client.node(1).unwrap();
    for changed in [store.replace(2).await, store.voters(vec![1, 2]).await] {
        let error = changed.unwrap_err().to_string();
        assert!(error.contains("removed or replaced"), "{error}");
    }
    for secret in secrets {
        assert!(!has_role(&cluster.called_by(secret).await).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_client_does_not_return_as_a_node() {
    let (cluster, admin) = start("revoked-client", 2).await;
    let key = SecretKey::generate().public().to_string();
    assert!(patiently(admin.revoke(key.clone())).await.unwrap().changed);
    let described = NewMember {
        key,
        iroh: cluster.layout.members[1].iroh.to_string(),
        ..member(7)
    };
    let status = patiently(admin.add(described)).await.unwrap_err();
    assert!(status.message().contains("was revoked"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_member_cannot_change_the_cluster() {
    let (cluster, _) = start("former", 2).await;
    // Like a recovery, this change leaves the key in the access file valid.
    cluster
        .client
        .node(1)
        .unwrap()
        .voters(vec![1])
        .await
        .unwrap();
    let former = cluster.called_by(cluster.layout.secret(2).unwrap()).await;
    let (former, cx) = (ClusterAdminClient::new(former), Context::background());
    let status = former
        .forward(&cx, Operation::Add(member(2)))
        .await
        .unwrap_err();
    assert!(status.message().contains("only members"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_key_has_no_role_after_a_crash_without_a_leader() {
    let (mut cluster, admin) = start("crashed", 2).await;
    let token = |role| NewToken {
        role,
        ..NewToken::default()
    };
    // The file of a new node does not list the clients that have joined.
    let client = joined(&admin, token(PeerRole::Admin)).await;
    let client = Layout::open(client.path())
        .unwrap()
        .client_secret()
        .unwrap();
    let node = joined(&admin, token(PeerRole::Node)).await;
    let file = fs::read_to_string(node.path().join("peers.toml")).unwrap();
    assert!(!file.contains(&client.public().to_string()), "{file}");

    let first = cluster.layout.client_secret().unwrap();
    let second = ClusterAdminClient::new(cluster.called_by(client).await);
    patiently(second.revoke(first.public().to_string()))
        .await
        .unwrap();
    for id in [1, 2] {
        cluster.processes.kill(id).await.unwrap();
    }
    cluster.processes.start(&cluster.layout, 1).await.unwrap();
    assert!(!has_role(&cluster.called_by(first).await).await);
}

/// Starts a cluster that serves iroh, and whose first node leads.
async fn start(name: &str, nodes: u64) -> (Cluster, ClusterAdminClient) {
    let both = |text: String| text.replacen("carry = \"grpc\"", "carry = \"both\"", 1);
    let cluster = Cluster::start_as(name, nodes, both).await;
    let admin = ClusterAdminClient::new(cluster.admin.channels[&1].clone());
    patiently(admin.transfer(1)).await.unwrap();
    (cluster, admin)
}

impl Cluster {
    /// Returns a channel to the first node, for the holder of this key.
    async fn called_by(&self, secret: SecretKey) -> Channel {
        let endpoint = bind(presets::Minimal, secret).await.unwrap();
        let pool = Pool::new(IrohConnector::new(endpoint));
        Channel::new(pool.channel(self.layout.members[0].peer()))
    }
}

async fn joined(admin: &ClusterAdminClient, token: NewToken) -> Folder {
    let (token, folder) = (
        admin.create_token(token).await.unwrap(),
        Folder::new("joined"),
    );
    patiently(join(&token.token, folder.path(), None, None))
        .await
        .unwrap();
    folder
}

fn member(id: u64) -> NewMember {
    NewMember {
        id,
        ..NewMember::default()
    }
}

/// Returns whether the first call that reaches the node is permitted.
async fn has_role(channel: &Channel) -> bool {
    patiently(async {
        loop {
            match NodeHealthClient::new(channel.clone()).check().await {
                Ok(_) => return true,
                Err(status) if status.code() == Code::PermissionDenied => return false,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    })
    .await
}

pub(super) async fn until_role(channel: &Channel) {
    patiently(async {
        while !has_role(channel).await {
            tokio::time::sleep(PAUSE).await;
        }
    })
    .await;
}

const PAUSE: Duration = Duration::from_millis(100);
