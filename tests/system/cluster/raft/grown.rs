//! Clusters of whole nodes that begin with one member and grow with tokens, and copies of the first
//! node from the time when it was alone.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use blixard_harness::{folder::Folder, seed::Seed};
use blixard_node::admin::{
    init::init,
    join::join,
    member, recover,
    status::{self, Admin},
};
use blixard_node::{
    layout::Layout,
    replica::api::{Node as _, NodeClient},
};
use blixard_raft_cluster::{client::Client, process::Processes};
use blixard_rpc::{Code, runner::Prefer};
use blixard_services::{
    cluster::{ClusterAdmin as _, NewToken, PeerRole},
    node::{NodeHealth as _, NodeHealthClient},
};
use tokio::time::{sleep, timeout};

use crate::raft::{
    Cluster, PATIENCE, command,
    data::{self, Damage, DataFile},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_in_doubt_leads_only_after_a_confirmation() {
    let (mut cluster, mut seed) = (Cluster::found().await, Seed::of_this_run());
    let own = cluster.data(1);
    for is_moved in [true, false] {
        timeout(PATIENCE, cluster.client.put("last", "1"))
            .await
            .unwrap();
        cluster.kill_all(&[1]).await;
        if is_moved {
            data::replace_by_copy(&own, &cluster.path("aside"));
        } else {
            Damage::LastCommit.apply(&DataFile::Log.path(&own), "last", &mut seed);
        }
        cluster.start_all(&[1]).await;
        cluster.check_founder_waits().await;
        cluster.kill_all(&[1]).await;
        recover::run(&cluster.path("node-1.toml"), true)
            .await
            .unwrap();
        cluster.start_all(&[1]).await;
        let found = timeout(PATIENCE, cluster.client.get("colour")).await;
        assert_eq!(found.unwrap().as_deref(), Some("old"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_folder_does_not_count_as_lost_before_it_has_led() {
    let mut cluster = Cluster::found().await;
    let own = cluster.data(1);
    cluster.reason(1, str::is_empty).await;
    cluster.kill_all(&[1]).await;
    data::replace_by_copy(&own, &cluster.path("aside"));
    recover::run(&cluster.path("node-1.toml"), true)
        .await
        .unwrap();
    data::replace_by_copy(&own, &cluster.path("recovered"));
    cluster.start_all(&[1]).await;
    cluster.check_founder_waits().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_do_not_believe_an_old_copy_of_the_first_node() {
    let mut cluster = Cluster::grow().await;
    let admin = cluster.admin.as_ref().unwrap();
    let mut list = admin.cluster().await.unwrap().list().await.unwrap();
    cluster.kill_all(&[1]).await;
    cluster.client.put("without the first node", "1").await;
    // The list of a node that leads alone, because its whole disk was rolled back.
    list.members.truncate(1);
    list.leader = Some(1);
    assert!(!cluster.admin.as_ref().unwrap().trusts(&list).await);

    // The files are overwritten in place.
    data::copy(&cluster.path(ALONE), &cluster.data(1));
    let refused = recover::run(&cluster.path("node-1.toml"), true).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("run and have data"), "{refused}");

    cluster.kill_all(&[2, 3]).await;
    cluster.start_all(&[1]).await;
    cluster.check_founder_waits().await;
    let folder = cluster.layout.folder();
    member::list(folder, false, true).await.unwrap();
    assert_eq!(Layout::open(folder).unwrap().members.len(), 3);
}

impl Cluster<'_> {
    /// Starts a cluster of one node, and copies its data folder.
    async fn found() -> Self {
        let folder = Folder::new("grown");
        init(folder.path(), 1).unwrap();
        disable_machines(&folder.path().join("node-1.toml"));
        let layout = Layout::open(folder.path()).unwrap();
        let mut processes = Processes::new(command(None, "", PROGRAM));
        processes.start(&layout, 1).await.unwrap();
        status::begin(folder.path()).await.unwrap();
        let (admin, client) = connect(folder.path()).await;
        client.put("colour", "old").await;
        let mut cluster = Self {
            layout,
            processes,
            client,
            space: None,
            disks: Vec::new(),
            copied: None,
            is_random: false,
            admin,
            _folder: folder,
        };
        cluster.kill_all(&[1]).await;
        data::copy(&cluster.data(1), &cluster.path(ALONE));
        cluster.start_all(&[1]).await;
        cluster
    }

    /// Starts a cluster of one node, which two more nodes join.
    pub(crate) async fn grow() -> Self {
        let mut cluster = Self::found().await;
        let folder = cluster.layout.folder().to_owned();
        let grown = async {
            for id in [2, 3] {
                cluster.client.put("colour", "new").await;
                cluster.join(id).await;
            }
            while cluster.layout.members.len() < 3 {
                member::list(&folder, false, true).await.unwrap();
                cluster.layout = Layout::open(&folder).unwrap();
            }
            (cluster.admin, cluster.client) = connect(&folder).await;
            cluster.caught_up().await;
        };
        timeout(PATIENCE, grown).await.unwrap();
        cluster
    }

    async fn join(&mut self, id: u64) {
        let admin = self.admin.as_ref().unwrap().cluster().await.unwrap();
        let token = NewToken {
            role: PeerRole::Node,
            ..NewToken::default()
        };
        let token = admin.create_token(token).await.unwrap().token;
        let joined = self.path(&format!("joined-{id}"));
        join(&token, &joined, Some("127.0.0.1"), None)
            .await
            .unwrap();
        let file = format!("node-{id}.toml");
        disable_machines(&joined.join(&file));
        for name in [file, id.to_string()] {
            symlink(joined.join(&name), self.path(&name)).unwrap();
        }
        self.start_all(&[id]).await;
        // The node deletes this file when it votes.
        while self.layout.own(id).join("data/joining").exists() {
            sleep(POLL).await;
        }
    }

    /// Runs the first node with its early copy for a while. The others run, or start later.
    pub(crate) async fn restore_founder(&mut self, seed: &mut Seed) {
        let down = [&[1][..], &[1, 2, 3]][seed.below(2) as usize];
        let (own, aside) = (self.data(1), self.path("aside"));
        self.kill_all(down).await;
        data::rename(&own, &aside);
        data::copy(&self.path(ALONE), &own);
        self.start_all(&[1]).await;
        self.check_founder_waits().await;
        self.kill_all(&[1]).await;
        data::remove(&own);
        data::rename(&aside, &own);
        self.start_all(down).await;
    }

    /// Admits an administrator, removes it, and restarts the leader or all nodes.
    pub(crate) async fn revoke(&mut self, leader: u64, seed: &mut Seed) {
        let token = || NewToken {
            role: PeerRole::Admin,
            ..NewToken::default()
        };
        let admin = self.admin.as_ref().unwrap().cluster().await.unwrap();
        let used = admin.create_token(token()).await.unwrap().token;
        let folder = Folder::new("revoked");
        join(&used, folder.path(), None, None).await.unwrap();
        self.caught_up().await;
        let removed = Admin::preferring(Prefer::Grpc, folder.path())
            .await
            .unwrap();
        let issuer = removed.cluster().await.unwrap();
        let unused = issuer.create_token(token()).await.unwrap().token;
        let key = Layout::open(folder.path())
            .unwrap()
            .client_secret()
            .unwrap();
        admin.revoke(key.public().to_string()).await.unwrap();

        let down = &[vec![leader], vec![1, 2, 3]][seed.below(2) as usize];
        self.kill_all(down).await;
        self.start_all(down).await;
        self.client.put("revoked", "1").await;
        self.caught_up().await;
        // SECURITY.md gives a follower this time to apply the roles in its log.
        sleep(Duration::from_secs(1)).await;
        for (id, channel) in &removed.channels {
            let health = NodeHealthClient::new(channel.clone());
            loop {
                match health.check().await {
                    Ok(_) => panic!("the removed key has a role on node {id}"),
                    Err(status) if status.code() == Code::PermissionDenied => break,
                    Err(_) => sleep(POLL).await,
                }
            }
        }
        for token in [used, unused] {
            let again = Folder::new("revoked");
            let refused = join(&token, again.path(), None, None).await.unwrap_err();
            assert!(refused.to_string().contains("token"), "{refused}");
        }
    }

    /// Checks that the first node names the remedy, and neither reads nor writes.
    async fn check_founder_waits(&self) {
        self.reports(1, "`node recover --force FILE`").await;
        let node = self.client.node(1).unwrap();
        let served = async {
            while node.get("colour".into()).await.is_err()
                && node.put("alone".into(), "1".into()).await.is_err()
            {
                sleep(POLL).await;
            }
        };
        assert!(
            timeout(SELF_ELECTION, served).await.is_err(),
            "the node leads alone"
        );
    }

    fn path(&self, name: &str) -> PathBuf {
        self.layout.folder().join(name)
    }
}

async fn connect(folder: &Path) -> (Option<Admin>, Arc<Client>) {
    let admin = Admin::preferring(Prefer::Grpc, folder).await.unwrap();
    let nodes = admin.channels.iter();
    let nodes = nodes.map(|(id, channel)| (*id, NodeClient::new(channel.clone())));
    let client = Arc::new(Client::of(nodes.collect()));
    (Some(admin), client)
}

/// Removes the section `vm`, so that a node starts no QEMU.
fn disable_machines(file: &Path) {
    let text = fs::read_to_string(file).unwrap();
    let sections = text.split("\n\n").filter(|it| !it.starts_with("[vm]"));
    fs::write(file, sections.collect::<Vec<_>>().join("\n\n")).unwrap();
}

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_whole_node");
/// Folder with the copy of the first node.
const ALONE: &str = "alone";
/// Longer than a single voter needs to elect itself.
const SELF_ELECTION: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);
