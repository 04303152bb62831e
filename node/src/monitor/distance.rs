//! [`Distances`]: finds members that are too far away for the election timeout.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use blixard_raft_transport::{Class, ClassStatus, Standing, Transport};
use blixard_rpc::{CallOptions, Channel};
use blixard_services::node::{NodeHealth as _, NodeHealthClient};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// Result of the last measurement. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Distances(Arc<Mutex<Option<String>>>);

impl Distances {
    /// Returns the fault and its remedy, if the election timeout is too short.
    pub(crate) fn problem(&self) -> Option<String> {
        let problem = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        problem.clone()
    }

    /// Measures the members with late answers, until the node stops. Raft abandons its calls after
    /// an election timeout, so it cannot tell a slow member from a dead one.
    pub(crate) async fn measure(
        self,
        transport: Transport,
        channel: impl Fn(u64) -> Option<Channel>,
    ) {
        let timeout = transport.config().election_timeout;
        let is_late = |it: &ClassStatus| {
            matches!(it.class, Class::Election | Class::Heartbeat)
                && (it.standing != Standing::Up || it.round_trip > Some(timeout / 2))
        };
        loop {
            sleep(INTERVAL).await;
            let mut measured = JoinSet::new();
            for peer in transport.status() {
                if peer.classes.iter().any(is_late)
                    && let Some(channel) = channel(peer.id)
                {
                    measured.spawn(async move { Some((round_trip(channel).await?, peer.id)) });
                }
            }
            let farthest = measured.join_all().await.into_iter().flatten().max();
            let problem = farthest.filter(|it| it.0 > timeout / 2).map(|(time, id)| {
                // Rounded, so that the text rarely changes.
                let needed = (time.as_millis() * 5 / 2).next_multiple_of(500);
                format!(
                    "raft.election_timeout_ms = {} is too short for the round trip to member {id}: set it to at least {needed} on all nodes",
                    timeout.as_millis()
                )
            });
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = problem;
        }
    }
}

/// Returns the shortest of several round trips, because the first one includes connecting.
async fn round_trip(channel: Channel) -> Option<Duration> {
    let health = NodeHealthClient::new(channel);
    let health = health.with(CallOptions::new().deadline(DEADLINE));
    let mut shortest = Duration::MAX;
    for _ in 0..3 {
        let began = Instant::now();
        health.check().await.ok()?;
        shortest = shortest.min(began.elapsed());
    }
    Some(shortest)
}

const INTERVAL: Duration = Duration::from_secs(3);
const DEADLINE: Duration = Duration::from_secs(10);
