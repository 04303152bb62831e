//! The duties of a leader: it sends heartbeats, and yields if its disk stops the cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use blixard_raft_transport::openraft::{StateStore, Types};
use openraft::{Instant as _, Raft, RaftMetrics, async_runtime::watch::WatchReceiver as _};
use tokio::time::sleep;

use super::machine::Kv;

pub(super) type Engine = Raft<Types<Kv>, StateStore<Kv>>;

/// Runs until the engine stops.
pub(super) async fn lead(
    raft: Engine,
    is_blocked: impl Fn() -> bool,
    is_removed: Arc<AtomicBool>,
    election_timeout: Duration,
) {
    let mut yielded = None;
    loop {
        sleep(election_timeout / 3).await;
        let now = raft.metrics().borrow_watched().clone();
        let leads = now.state.is_leader()
            && yielded != Some(now.current_term)
            && !is_removed.load(Ordering::Relaxed);
        let successor = successor(&now, 2 * election_timeout).filter(|_| leads);
        let done = match successor {
            Some(member) if is_blocked() => {
                tracing::warn!(
                    kind = "leader",
                    member,
                    "the leader cannot write to its disk, and yields"
                );
                // Without heartbeats, the others hold an election if the transfer fails.
                yielded = Some(now.current_term);
                raft.trigger().transfer_leader(member).await
            }
            _ if leads => raft.trigger().heartbeat().await,
            _ => Ok(()),
        };
        if done.is_err() {
            return;
        }
    }
}

/// Returns the voter with the longest log, if the other voters that
/// answer are a majority. Otherwise the cluster would lose its reads as well.
fn successor(metrics: &RaftMetrics<Types<Kv>>, recent: Duration) -> Option<u64> {
    let (heartbeats, logs) = (metrics.heartbeat.as_ref()?, metrics.replication.as_ref()?);
    let voters = || metrics.membership_config.voter_ids();
    let answering = voters().filter(|id| *id != metrics.id).filter_map(|id| {
        let matched = logs.get(&id)?.map(|it| it.index);
        (heartbeats.get(&id)?.as_ref()?.elapsed() < recent).then_some((matched, id))
    });
    let answering = Vec::from_iter(answering);
    answering
        .iter()
        .max()
        .map(|it| it.1)
        .filter(|_| answering.len() * 2 > voters().count())
}
