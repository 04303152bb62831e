//! Faults that are injected into a cluster. Each injection checks that the fault took effect.

mod clock;
mod disk;
mod folder;
mod network;
mod process;
mod version;

use std::time::Duration;

use blixard_harness::seed::Seed;
use blixard_raft_cluster::show::elected;

pub(crate) use self::disk::Disk;
use crate::raft::{
    Cluster,
    data::{Damage, DataFile},
    space::Drop,
};

/// A fault that is injected into a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Kills the leader, and restarts it when another node leads.
    KillLeader,
    KillFollower,
    /// Suspends the leader, and resumes it when it still believes to lead.
    StopLeader,
    StopFollower,
    /// Kills nodes one after another, and restarts each at once.
    Storm,
    /// Kills all nodes. Any two of them must continue.
    KillAll,
    /// Separates the leader from the others, which are the majority.
    LeaderAlone,
    FollowerAlone,
    /// Separates the leader from one follower. The other follower reaches both.
    PairCut,
    /// Drops all packets from the leader. The leader still receives packets.
    LeaderMute,
    /// Drops all packets to the leader. The others still receive its packets.
    LeaderDeaf,
    /// Separates all nodes from each other, so that no write may be acknowledged.
    AllApart,
    /// Drops UDP packets: connections that prefer iroh move to gRPC, and return later.
    NoUdp,
    /// Separates a follower, removes it from the cluster, and adds it again.
    MemberChange,
    /// Drops one packet in twenty.
    Loss,
    /// Keeps a follower down until the log entries that it lacks are purged, so that it needs a snapshot. Its network
    /// is cut while the snapshot arrives.
    Behind,
    /// Deletes or empties the data folder of a node that is down. The node must not vote, and is then replaced.
    LostFolder,
    /// Restores the data folder of a node from a copy that was made when the round began.
    OldFolder,
    /// Restores the first node of a grown cluster from a copy of the time when it was alone.
    FolderOfFounder,
    /// Removes an administrator who has created a token, and kills nodes at once. Neither the key nor
    /// its tokens may work afterwards.
    Revoked,
    /// Separates the leader, and lets a node forget that it has elected a successor. Then only the
    /// former leader and this node run.
    ForgottenVote,
    /// Damages a file of a node that is down. The node refuses to start until the file is restored,
    /// runs and has all data, or knows that it may lack some.
    Damaged(DataFile, Damage),
    /// Swaps the data folders of two nodes, which must refuse to start.
    SwappedFolders,
    /// Deletes the data folder of a node, and replaces the member while clients write.
    Replaced,
    /// Fills the disk of a node until the node rejects writes, and then makes room.
    FullDisk,
    /// Lets the wall clock of a node jump forwards and backwards by hours.
    ClockJumps,
    /// Runs a node with the released program for a while.
    Released,
}

impl Fault {
    /// Faults that only need processes.
    pub(crate) const OF_PROCESSES: [Self; 7] = [
        Self::KillAll,
        Self::KillLeader,
        Self::KillFollower,
        Self::StopLeader,
        Self::StopFollower,
        Self::Storm,
        Self::Behind,
    ];

    /// Faults that need separate network namespaces.
    pub(crate) const OF_NETWORKS: [Self; 11] = [
        Self::LeaderAlone,
        Self::FollowerAlone,
        Self::PairCut,
        Self::LeaderMute,
        Self::LeaderDeaf,
        Self::AllApart,
        Self::NoUdp,
        Self::MemberChange,
        Self::Loss,
        Self::Behind,
        Self::FullDisk,
    ];

    /// Faults of the machines that the nodes run on: their files and their clocks.
    pub(crate) const OF_MACHINES: [Self; 8] = [
        Self::LostFolder,
        Self::OldFolder,
        Self::Damaged(DataFile::Log, Damage::Empty),
        Self::Damaged(DataFile::State, Damage::Truncated),
        Self::Damaged(DataFile::NewestSnapshot, Damage::Zeroed),
        Self::SwappedFolders,
        Self::Replaced,
        Self::ClockJumps,
    ];

    /// Faults of the short round with a cluster that has grown with tokens.
    pub(crate) const OF_GROWN: [Self; 6] = [
        Self::FolderOfFounder,
        Self::Revoked,
        Self::OldFolder,
        Self::KillAll,
        Self::Damaged(DataFile::Log, Damage::LastCommit),
        Self::Damaged(DataFile::Mark, Damage::Empty),
    ];

    /// The remaining combinations of files and damages.
    pub(crate) const OF_FILES: [Self; 14] = [
        Self::Damaged(DataFile::Log, Damage::Flipped),
        Self::Damaged(DataFile::Log, Damage::LastCommit),
        Self::Damaged(DataFile::State, Damage::Flipped),
        Self::Damaged(DataFile::State, Damage::LastCommit),
        Self::Damaged(DataFile::NewestSnapshot, Damage::Flipped),
        Self::Damaged(DataFile::Mark, Damage::Empty),
        Self::Damaged(DataFile::Mark, Damage::Truncated),
        Self::Damaged(DataFile::Mark, Damage::Zeroed),
        Self::Damaged(DataFile::Log, Damage::Truncated),
        Self::Damaged(DataFile::Log, Damage::Zeroed),
        Self::Damaged(DataFile::State, Damage::Empty),
        Self::Damaged(DataFile::State, Damage::Zeroed),
        Self::Damaged(DataFile::NewestSnapshot, Damage::Empty),
        Self::Damaged(DataFile::NewestSnapshot, Damage::Truncated),
    ];

    /// Returns whether this machine has what the fault needs. Otherwise, prints why the fault is skipped.
    ///
    /// # Panics
    /// Panics if a tool is missing and the environment variable `CI` is set.
    pub(crate) fn is_possible(self) -> bool {
        self != Self::ClockJumps || clock::is_possible()
    }
}

impl Cluster<'_> {
    /// Injects the fault, checks that it took effect, and waits until all nodes have caught up with the leader.
    pub(crate) async fn inject(&mut self, fault: Fault, seed: &mut Seed) {
        let leader = elected(&self.client, None).await.unwrap();
        let follower = (leader + seed.within(0..2)) % 3 + 1;
        let other = 6 - leader - follower;
        let all_of = |one| {
            let others = (1..=3).filter(move |id| *id != one);
            others
                .flat_map(move |id| [Drop::From(one, id), Drop::From(id, one)])
                .collect::<Vec<_>>()
        };
        match fault {
            Fault::KillLeader => self.kill(leader, true).await,
            Fault::KillFollower => self.kill(follower, false).await,
            Fault::StopLeader => self.stop(leader, true, seed).await,
            Fault::StopFollower => self.stop(follower, false, seed).await,
            Fault::Storm => self.storm(seed).await,
            Fault::LeaderAlone => self.cut(&all_of(leader), Some(leader), seed).await,
            Fault::FollowerAlone => self.cut(&all_of(follower), None, seed).await,
            Fault::PairCut => {
                let drops = [Drop::From(leader, follower), Drop::From(follower, leader)];
                self.cut(&drops, None, seed).await;
            }
            Fault::LeaderMute => {
                let drops = [Drop::From(leader, follower), Drop::From(leader, other)];
                self.cut(&drops, Some(leader), seed).await;
            }
            Fault::LeaderDeaf => {
                let drops = [Drop::From(follower, leader), Drop::From(other, leader)];
                self.cut(&drops, Some(leader), seed).await;
            }
            Fault::AllApart => {
                self.apart(&[all_of(leader), all_of(follower)].concat(), seed)
                    .await
            }
            Fault::NoUdp => self.no_udp(leader).await,
            Fault::MemberChange => self.change_members(follower, &all_of(follower)).await,
            Fault::Loss => self.cut(&[Drop::Share(5)], None, seed).await,
            Fault::Behind => self.behind(follower, &all_of(follower)).await,
            Fault::KillAll => self.kill_everything(seed.within(1..4)).await,
            Fault::FolderOfFounder => self.restore_founder(seed).await,
            Fault::Revoked => self.revoke(leader, seed).await,
            Fault::ForgottenVote => self.forget_vote(follower).await,
            Fault::LostFolder => self.lose_folder(seed).await,
            Fault::OldFolder => self.restore_folder(seed).await,
            Fault::Damaged(file, damage) => self.damage(file, damage, seed).await,
            Fault::SwappedFolders => self.swap_folders([follower, other]).await,
            Fault::Replaced => self.replace_under_load(follower).await,
            Fault::FullDisk => {
                self.fill_disk([leader, follower][seed.below(2) as usize])
                    .await
            }
            Fault::ClockJumps => self.jump(leader, seed.within(1..4), seed).await,
            Fault::Released => self.run_released(leader, follower).await,
        }
        self.caught_up().await;
        // A node records the end of a doubt after it has caught up, and before later entries.
        self.client.put("settled", "1").await;
        self.caught_up().await;
    }

    async fn led_by_another(&self, leader: u64, term: u64) {
        let next = elected(&self.client, Some(leader)).await.unwrap();
        assert!(
            self.status(next).await.term > term,
            "the new leader has a higher term"
        );
    }

    /// Returns the minimum duration of a fault. In random rounds, some faults last longer.
    fn pause(&self, seed: &mut Seed) -> Duration {
        let is_long = self.is_random && seed.below(8) == 0;
        Duration::from_millis(seed.within(500..if is_long { 8_000 } else { 1_500 }))
    }
}

const POLL: Duration = Duration::from_millis(20);
