//! [`monitor`]: the shell of a [`Health`](super::Health). It reads the clock, and sends the probes.

use std::time::Duration;

use futures_util::{
    FutureExt as _, StreamExt as _, future::OptionFuture, stream::FuturesUnordered,
};
use tokio::sync::Notify;

use super::machine::{Answer, Tick};
use crate::platform::sleep_until;

/// The owner of a `Health`, which acts on its changes.
pub(crate) trait Monitored: Sync {
    /// Makes a tick. Returns `None` if the destination is gone.
    fn tick(&self) -> Option<Tick>;

    /// Sends a probe, and waits for its answer until this time after the timeout.
    fn probe(&self, grace: Duration) -> impl Future<Output = Answer> + Send;

    fn finish_probe(&self, number: u64, answer: Answer);
}

/// Runs until the destination is gone. `wake` causes a tick, also for a monitor that has stopped for lack of calls.
pub(crate) async fn monitor(subject: impl Monitored, wake: &Notify) {
    let mut probes = FuturesUnordered::new();
    loop {
        // Created first, so that no notification is missed.
        let woken = wake.notified();
        let Some(Tick { probe, next }) = subject.tick() else {
            return;
        };
        if let Some(number) = probe {
            probes.push(
                subject
                    .probe(PROBE_GRACE)
                    .map(move |answer| (number, answer)),
            );
        }
        select! {
            Some(()) = OptionFuture::from(next.map(sleep_until)) => {}
            () = woken => {}
            Some((number, answer)) = probes.next() => subject.finish_probe(number, answer),
        }
    }
}

/// The call of a probe outlasts its timeout, because a late answer shows the distance.
const PROBE_GRACE: Duration = Duration::from_secs(5);
