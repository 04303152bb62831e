//! Data folders that are lost, outdated, damaged or swapped.

use std::{fs, time::Duration};

use blixard_harness::seed::Seed;
use blixard_node::replica::api::Node as _;
use blixard_raft_cluster::{node::LONG_ELECTION_TIMEOUT, show::elected};
use tokio::time::timeout;

use crate::raft::{
    Cluster,
    data::{self, Damage, DataFile},
    space::Drop,
};

/// All nodes are down. Two of them have acknowledged a write that the third one lacks.
struct Outage {
    /// Node whose data folder changes.
    node: u64,
    /// The other node that has the write.
    intact: u64,
    behind: u64,
    key: String,
}

impl Cluster<'_> {
    /// Copies the data folder of a node, so that [`restore_folder`](Self::restore_folder) can restore it later.
    pub(crate) async fn copy_folder(&mut self, seed: &mut Seed) {
        let node = seed.within(1..4);
        self.processes.kill(node).await.unwrap();
        data::copy(&self.data(node), &self.layout.folder().join(COPY));
        self.processes.start(&self.layout, node).await.unwrap();
        self.copied = Some(node);
    }

    pub(crate) async fn restore_folder(&mut self, seed: &mut Seed) {
        let node = self.copied.expect("a folder was copied");
        let outage = self.outage(node, seed).await;
        let own = self.data(node);
        if seed.below(2) == 0 {
            data::remove(&own);
        } else {
            // The databases are overwritten in place. Newer snapshots could contain the write.
            fs::remove_dir_all(own.join("snapshots")).unwrap();
        }
        data::copy(&self.layout.folder().join(COPY), &own);
        // The folder is outdated, or belongs to a member that was replaced since.
        self.end(outage, "data folder").await;
    }

    pub(super) async fn lose_folder(&mut self, seed: &mut Seed) {
        let outage = self.outage(seed.within(1..4), seed).await;
        let node = outage.node;
        data::lose(&self.data(node), seed.below(2) == 0);
        self.end(outage, &format!("member {node} has lost its data"))
            .await;
    }

    pub(super) async fn damage(&mut self, file: DataFile, damage: Damage, seed: &mut Seed) {
        let node = seed.within(1..4);
        if file == DataFile::NewestSnapshot {
            // A node that has applied nothing has no snapshot.
            self.caught_up().await;
            self.take_snapshot(node).await;
        }
        let outage = self.outage(node, seed).await;
        // The folder of a node that has joined is behind a link.
        let path = file.path(&self.data(node)).canonicalize().unwrap();
        let original = fs::read(&path).unwrap();
        damage.apply(&path, &outage.key, seed);
        if let Err(reason) = self.try_start(node).await {
            let parts = [path.to_str().unwrap(), "restore the file"];
            assert!(parts.iter().all(|it| reason.contains(it)), "{reason}");
            // Written in place, so that the file is not a copy.
            fs::write(path, original).unwrap();
            self.start_all(&[node]).await;
        } else if self
            .reason(node, |it| it.contains("leader"))
            .await
            .contains(DOUBT)
        {
            println!("    the node is in doubt");
            return self.end(outage, DOUBT).await;
        } else {
            println!("    the node runs");
        }
        // Only the node whose file was damaged can provide the write.
        self.start_all(&[outage.behind]).await;
        elected(&self.client, None).await.unwrap();
        let found = self.client.get(&outage.key).await;
        assert_eq!(found.as_deref(), Some("1"));
        self.start_all(&[outage.intact]).await;
    }

    pub(super) async fn forget_vote(&mut self, mut node: u64) {
        let copy = self.layout.folder().join("before the vote");
        let leader = loop {
            self.kill_all(&[node]).await;
            let _ = fs::remove_dir_all(&copy);
            data::copy(&self.data(node), &copy);
            self.start_all(&[node]).await;
            self.caught_up().await;
            match elected(&self.client, None).await.unwrap() {
                leader if leader == node => node = node % 3 + 1,
                leader => break leader,
            }
        };
        let other = 6 - leader - node;
        let space = self.space.unwrap();
        let drops = [node, other].map(|id| [Drop::From(leader, id), Drop::From(id, leader)]);
        space.set(drops.as_flattened());
        let next = elected(&self.client, Some(leader)).await.unwrap();
        let key = format!("term/{}", self.status(next).await.term);
        self.client.put(&key, "1").await;
        self.kill_all(&[node, other]).await;
        data::remove(&self.data(node));
        data::copy(&copy, &self.data(node));
        self.start_all(&[node]).await;
        assert!(space.heal() > 0, "no packet was dropped");
        let former = self.client.node(leader).unwrap();
        let write = async {
            while former.put("deposed".into(), "1".into()).await.is_err() {
                tokio::time::sleep(super::POLL).await;
            }
        };
        let write = timeout(ELECTION * 2, write).await;
        assert!(write.is_err(), "a former leader has acknowledged a write");
        self.start_all(&[other]).await;
        assert_eq!(self.client.get(&key).await.as_deref(), Some("1"));
    }

    pub(super) async fn swap_folders(&mut self, nodes: [u64; 2]) {
        self.kill_all(&nodes).await;
        let [one, other] = nodes.map(|id| self.data(id));
        for own in [&one, &other] {
            data::rename(own, &own.join(ASIDE));
        }
        data::copy(&one.join(ASIDE), &other);
        data::copy(&other.join(ASIDE), &one);
        for (node, owner) in [(nodes[0], nodes[1]), (nodes[1], nodes[0])] {
            let refused = self.try_start(node).await;
            let reason = refused.expect_err("a node runs with the folder of another member");
            let expected = format!("belongs to member {owner} of the cluster");
            assert!(reason.contains(&expected), "{reason}");
        }
        for own in [&one, &other] {
            data::remove(own);
            data::rename(&own.join(ASIDE), own);
        }
        self.start_all(&nodes).await;
    }

    pub(super) async fn replace_under_load(&mut self, node: u64) {
        // Without effect, except that the cluster then knows the folder.
        self.replace(node).await;
        self.processes.kill(node).await.unwrap();
        data::remove(&self.data(node));
        self.start_all(&[node]).await;
        self.reports(node, &format!("member {node} has lost its data"))
            .await;
        let mut written = 0;
        let write = async {
            loop {
                self.client.put(&format!("replacing/{written}"), "1").await;
                written += 1;
            }
        };
        tokio::select! {
            () = self.replace(node) => {}
            () = write => {}
        }
        assert!(written > 0, "no write was acknowledged meanwhile");
    }

    async fn outage(&mut self, node: u64, seed: &mut Seed) -> Outage {
        // Without effect, except that the cluster then knows the folder.
        self.replace(node).await;
        let intact = (node + seed.below(2)) % 3 + 1;
        let behind = 6 - node - intact;
        self.processes.kill(behind).await.unwrap();
        let key = format!("precious/{}", seed.next_u64());
        self.client.put(&key, "1").await;
        self.kill_all(&[node, intact]).await;
        Outage {
            node,
            intact,
            behind,
            key,
        }
    }

    /// Starts the node whose data is lost, and the one that is behind. They must not elect a leader until the third node runs.
    async fn end(&mut self, outage: Outage, reason: &str) {
        if !self.processes.running().contains(&outage.node) {
            self.start_all(&[outage.node]).await;
        }
        self.start_all(&[outage.behind]).await;
        self.reports(outage.node, reason).await;
        let write = timeout(ELECTION, self.client.put("without the intact node", "1"));
        assert!(
            write.await.is_err(),
            "two nodes without the data have acknowledged a write"
        );
        self.start_all(&[outage.intact]).await;
        let found = self.client.get(&outage.key).await;
        assert_eq!(found.as_deref(), Some("1"));
        self.replace(outage.node).await;
    }
}

const DOUBT: &str = "may be outdated";
const COPY: &str = "copy";
const ASIDE: &str = "aside";
/// Longer than an election takes, also in debug builds.
const ELECTION: Duration = LONG_ELECTION_TIMEOUT.saturating_mul(10);
