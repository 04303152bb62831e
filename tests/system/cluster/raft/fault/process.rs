//! Nodes that are killed, suspended, or down until they need a snapshot.

use std::time::{Duration, Instant};

use blixard_harness::seed::Seed;

use super::POLL;
use crate::raft::{Cluster, space::Drop};

impl Cluster<'_> {
    pub(super) async fn kill(&mut self, node: u64, leads: bool) {
        let term = self.status(node).await.term;
        self.processes.kill(node).await.unwrap();
        assert!(!self.processes.running().contains(&node));
        if leads {
            self.led_by_another(node, term).await;
        }
        self.client
            .put(&format!("without/{node}/{term}"), "yes")
            .await;
        self.processes.start(&self.layout, node).await.unwrap();
    }

    pub(super) async fn stop(&self, node: u64, leads: bool, seed: &mut Seed) {
        let term = self.status(node).await.term;
        let time = Duration::from_secs(1) + self.pause(seed);
        self.processes.stop(node).await.unwrap();
        let until = Instant::now() + time;
        if leads {
            self.led_by_another(node, term).await;
        }
        // The pause is the fault itself, and does not wait for a condition.
        tokio::time::sleep_until(until.into()).await;
        self.processes.go_on(node).await.unwrap();
    }

    pub(super) async fn storm(&mut self, seed: &mut Seed) {
        for _ in 0..5 {
            let node = seed.within(1..4);
            self.processes.kill(node).await.unwrap();
            assert!(!self.processes.running().contains(&node));
            self.processes.start(&self.layout, node).await.unwrap();
        }
    }

    pub(super) async fn kill_everything(&mut self, late: u64) {
        self.kill_all(&[1, 2, 3]).await;
        self.start_all(&[late % 3 + 1, (late + 1) % 3 + 1]).await;
        self.client.put("without an operator", "1").await;
        self.start_all(&[late]).await;
    }

    pub(super) async fn behind(&mut self, node: u64, drops: &[Drop]) {
        self.processes.kill(node).await.unwrap();
        // Small enough for the deadline of a write on a busy machine.
        let value = "x".repeat(256 * 1024);
        for number in 0..if self.space.is_some() { 64 } else { 4 } {
            self.client.put(&format!("large/{number}"), &value).await;
        }
        // Both other nodes purge their logs, so that any leader has to send a snapshot.
        let mut end = Some(u64::MAX);
        for id in (1..=3).filter(|id| *id != node) {
            self.take_snapshot(id).await;
            end = end.min(self.status(id).await.snapshot);
        }
        if let Some(space) = self.space {
            space.narrow(node, true);
        }
        self.processes.start(&self.layout, node).await.unwrap();
        if let Some(space) = self.space {
            let incoming = self.layout.own(node).join("incoming");
            while !std::fs::read_dir(&incoming).is_ok_and(|mut files| files.next().is_some()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            space.set(drops);
            tokio::time::sleep(CUT).await;
            assert!(space.heal() > 0, "no packet was dropped");
            assert!(
                self.status(node).await.snapshot < end,
                "the snapshot arrived before the network was cut"
            );
            space.narrow(node, false);
        }
        while self.status(node).await.snapshot < end {
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Longer than the detection of a lost connection takes.
const CUT: Duration = Duration::from_secs(1);
