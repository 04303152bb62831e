//! Networks that are partitioned, lose packets or block UDP, and members that are removed meanwhile.

use std::time::Instant;

use blixard_harness::seed::Seed;
use blixard_node::replica::api::Node as _;
use blixard_raft_cluster::show::elected;

use super::POLL;
use crate::raft::{Cluster, space::Drop};

impl Cluster<'_> {
    /// Drops packets for a while. If the leader is cut off, waits until another node leads.
    pub(super) async fn cut(&self, drops: &[Drop], leader: Option<u64>, seed: &mut Seed) {
        let space = self.space.expect("the fault needs network namespaces");
        let until = Instant::now() + self.pause(seed);
        let term = match leader {
            Some(leader) => self.status(leader).await.term,
            None => 0,
        };
        space.set(drops);
        if let Some(leader) = leader {
            self.led_by_another(leader, term).await;
        }
        // A majority remains connected all the time.
        self.client.put(&format!("despite/{term}"), "yes").await;
        tokio::time::sleep_until(until.into()).await;
        // On a busy machine, nodes send few packets.
        while space.dropped() == 0 {
            tokio::time::sleep(POLL).await;
        }
        space.heal();
    }

    /// Drops all packets between nodes for a while.
    pub(super) async fn apart(&self, drops: &[Drop], seed: &mut Seed) {
        let space = self.space.expect("the fault needs network namespaces");
        let pause = self.pause(seed);
        space.set(drops);
        let client = &self.client;
        let writing = tokio::time::timeout(pause, client.put("apart", "yes"));
        let first = writing.await;
        // A write that was in flight when the network was cut may have been committed. A write that begins now cannot
        // be committed.
        let second = tokio::time::timeout(pause, client.put("apart", "still")).await;
        assert!(
            second.is_err(),
            "a write was acknowledged without a majority: {first:?}"
        );
        assert!(space.heal() > 0, "no packet was dropped");
    }

    pub(super) async fn no_udp(&self, leader: u64) {
        let space = self.space.expect("the fault needs network namespaces");
        self.carry("dual").await;
        self.goes_over("iroh").await;
        space.set(&[Drop::Udp]);
        self.goes_over("grpc").await;
        self.client.put(&format!("by tcp/{leader}"), "yes").await;
        assert!(space.heal() > 0, "no packet was dropped");
        self.goes_over("iroh").await;
        self.carry("iroh").await;
    }

    pub(super) async fn change_members(&self, out: u64, drops: &[Drop]) {
        let space = self.space.expect("the fault needs network namespaces");
        space.set(drops);
        self.set_voters((1..=3).filter(|id| *id != out).collect())
            .await;
        self.client
            .put(&format!("without member/{out}"), "yes")
            .await;
        assert!(space.dropped() > 0, "no packet was dropped");
        // The follower returns while packets are lost.
        space.set(&[Drop::Share(3)]);
        self.set_voters(vec![1, 2, 3]).await;
        assert!(space.heal() > 0, "no packet was dropped");
    }

    /// Asks the current leader to change the voters, until the change is in effect.
    async fn set_voters(&self, voters: Vec<u64>) {
        loop {
            let leader = elected(&self.client, None).await.unwrap();
            let node = self.client.node(leader).unwrap();
            let asked = node.voters(voters.clone()).await;
            let mut now = self.status(leader).await.voters;
            now.sort_unstable();
            if asked.is_ok() && now == voters {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn carry(&self, mode: &str) {
        for member in &self.layout.members {
            // After a restart of the node, the client needs longer than one deadline to connect again.
            self.status(member.id).await;
            let node = self.client.node(member.id).unwrap();
            node.carry(mode.to_owned()).await.unwrap();
        }
    }

    /// Waits until the leader reaches all other nodes over this transport.
    async fn goes_over(&self, transport: &str) {
        loop {
            let leader = elected(&self.client, None).await.unwrap();
            let status = self.status(leader).await;
            if status
                .peers
                .iter()
                .filter(|it| it.id != leader)
                .all(|it| it.over == transport)
            {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
