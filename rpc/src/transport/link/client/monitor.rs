//! Task that checks whether the server is alive, and closes the connection if it is not.
//!
//! While calls wait, the task sends a Ping at intervals and expects a Pong. Independently of calls it detects a server that is silent.

use std::{
    mem::{self, DropGuard},
    sync::Arc,
    time::Duration,
};

use tokio::sync::watch;

use super::{lanes::Lanes, state::State};
use crate::{
    call::{BoxFuture, connection::Phase},
    message::{Priority, Status},
    platform::{self, Instant, sleep, timeout},
    transport::link::{
        io::{CloseCode, Link},
        lane::Wake,
        limits::MAX_LANES,
        ping::{KEEP_ALIVE_ID, ping_id, put_ping},
        pulse::{KEEP_ALIVE, Packets},
        silence,
    },
};

/// Number of timeouts after which a Ping has failed although the server still acknowledges packets.
const MAX_TIMEOUTS: u32 = 10;

/// Maximum time after which an unanswered Ping is sent again.
const RESEND_AFTER: Duration = Duration::from_secs(3);

/// Delay of a timer that shows that this process is overloaded. A missing Pong is then no evidence that the server has failed.
const OVERLOAD_DELAY: Duration = Duration::from_millis(500);

/// Rate of lost packets, per thousand, at which calls are spread over several lanes.
const LOSSY_PERMILLE: u64 = 2;

/// Number of intervals for which each interval with losses prolongs the spreading of calls.
const SPREAD_INTERVALS: u32 = 3;

/// Maximum time after the last loss until calls use one lane again.
const MAX_SPREAD_TIME: Duration = Duration::from_secs(30);

/// Starts the monitor of a connection on the current runtime.
pub(super) fn spawn<L: Link>(lanes: Arc<Lanes<L>>) {
    // Created before the task is spawned: a task on a runtime that shuts down may be dropped without being polled.
    let guard = DropGuard::new(Arc::clone(&lanes.state), |state| fail_calls(&state));
    if lanes.state.is_reverse() {
        platform::spawn(run_reverse(guard, lanes));
    } else {
        platform::spawn(run(guard, lanes));
    }
}

/// Monitors the calls of a server to its client. The server itself detects a client that has failed.
async fn run_reverse<L: Link>(_guard: impl Send, lanes: Arc<Lanes<L>>) {
    let state = &lanes.state;
    let (mut packets, mut spreading) = (state.link.packets(), Spreading::default());
    let mut paths = publish_paths(state);
    let broken = loop {
        select! {
            broken = state.link.closed() => break broken,
            () = &mut paths => {}
            () = busy_interval(state) => adapt_to_path(&lanes, &mut packets, &mut spreading),
        }
    };
    Box::pin(state.on_lost(&broken)).await;
}

async fn run<L: Link>(_guard: impl Send, lanes: Arc<Lanes<L>>) {
    let state = &lanes.state;
    let closed = state.link.closed();
    tokio::pin!(closed);
    let status = select! {
        broken = &mut closed => return state.on_lost(&broken).await,
        status = ping(&lanes) => status,
        () = publish_paths(state) => return,
        status = detect_silence(&lanes) => status,
    };
    tracing::warn!(peer = %state.link.peer(), %status, "closing the connection");
    state.fail(status);
    state
        .link
        .close(CloseCode::Unresponsive, "no answer to a ping");
}

/// Publishes the changes of the network path. Never completes.
fn publish_paths<L: Link>(state: &State<L>) -> BoxFuture<'_, ()> {
    let watched = state
        .link
        .watch_path(|| state.lifecycle.destination.publish(None));
    Box::pin(async {
        watched.await;
        std::future::pending().await
    })
}

/// Fails all calls of a connection when its monitor ends.
///
/// If the monitor ends without a reason of its own, its runtime has shut down, and with it all tasks that could complete the calls.
fn fail_calls<L: Link>(state: &State<L>) {
    // If the connection has ended before, the first reason remains.
    state.refuse(Status::unavailable(format!(
        "the runtime on which the connection to {} was made has ended: it must live as long as the calls",
        state.link.name()
    )));
    state.fail_calls(&state.closed_status());
}

/// Waits until the server is lost, whether or not calls are in flight.
async fn detect_silence<L: Link>(lanes: &Lanes<L>) -> Status {
    let state = &lanes.state;
    let (link, timeout) = (&state.link, state.liveness.config.timeout);
    // Calls need both directions, and only an acknowledgement proves that the server receives packets.
    let counters = || (link.acknowledged(), link.packets().received);
    let (mut before, mut times) = (counters(), 0);
    let heard = move || {
        let now = counters();
        times += u64::from(now.0 != before.0 || now.1 != before.1 && !state.is_busy());
        before = now;
        times
    };
    let (calls_wait, watched) = watch::channel(false);
    let silent = silence::silent(link, timeout, heard, |silence| {
        state.liveness.set_roaming(silence.is_roaming());
        if silence.has_returned() {
            lanes.replace();
        }
        if silence.needs_probe() && !link.probe() {
            let lane = lanes.get(Priority::Normal);
            lane.outbox
                .put(Wake::Now, |out| put_ping(out, KEEP_ALIVE_ID));
        }
        if silence.is_suspect() {
            state.suspect(silence.length());
        } else {
            state.lifecycle.enter(Phase::Ready);
        }
        let now = silence.has_missed_probe() && state.is_busy()
            || silence.is_suspect() && state.offer().is_some();
        // After a change of this side's network, a new connection can work before this one does.
        let now = now && !silence.is_settling();
        calls_wait.send_if_modified(|before| mem::replace(before, now) != now);
    });
    let lost = select! {
        silent = silent => Some(silent),
        () = restarted(link, watched) => None,
    };
    let peer = link.name();
    Status::unavailable(match lost {
        None => format!("{peer} has restarted, and no longer knows the connection"),
        Some(_) if link.check_path(false) => {
            format!("cannot reach {peer}: {}", silence::NARROW_PATH)
        }
        Some(silent) if silent < timeout => format!("{peer} has exited: its port is closed"),
        Some(silent) => format!(
            "no data has arrived from {peer} for {silent:?}: it is down, frozen or unreachable (`LivenessConfig::timeout` sets this limit)"
        ),
    })
}

/// Resolves when the server is found to have restarted. Checks only while calls wait for a silent
/// server, or this side waits for its calls.
async fn restarted<L: Link>(link: &L, mut calls_wait: watch::Receiver<bool>) {
    while calls_wait.wait_for(|wait| *wait).await.is_ok() {
        select! {
            // Boxed, because the future is large and rarely needed.
            () = Box::pin(link.restarted()) => return,
            _ = calls_wait.changed() => {}
        }
    }
    std::future::pending().await
}

/// Sends pings while calls are in flight, until the server fails to answer one.
async fn ping<L: Link>(lanes: &Lanes<L>) -> Status {
    let state = &lanes.state;
    let mut packets = state.link.packets();
    let (mut spreading, mut last_ping) = (Spreading::default(), Instant::now());
    loop {
        let acknowledged = state.link.acknowledged();
        busy_interval(state).await;
        adapt_to_path(lanes, &mut packets, &mut spreading);
        // On a quiet link, an acknowledged keep-alive serves as the ping. Only a server that hangs behind a
        // working connection needs a Ping, and that server has ten timeouts.
        if state.link.keep_alive() > KEEP_ALIVE
            && state.link.acknowledged() != acknowledged
            && last_ping.elapsed() < state.liveness.config.timeout
        {
            continue;
        }
        last_ping = Instant::now();
        if let Err(status) = ping_once(lanes).await {
            return status;
        }
    }
}

/// Waits for an interval that begins and ends with calls in flight.
async fn busy_interval<L: Link>(state: &State<L>) {
    loop {
        state.liveness.wait_for_call(|| state.is_busy()).await;
        sleep(state.liveness.config.interval).await;
        if state.is_busy() {
            return;
        }
    }
}

/// Sends a Ping, and returns the time until its Pong arrives.
pub(super) async fn ping_once<L: Link>(lanes: &Lanes<L>) -> Result<Duration, Status> {
    let liveness = &lanes.state.liveness;
    let sent = Instant::now();
    if let Some(waited) = wait_for_pong(lanes, &mut liveness.pongs(), liveness.next_ping()).await {
        return Err(Status::unavailable(format!(
            "{} has not answered a ping for {waited:?}: it is down, frozen or cut off",
            lanes.state.link.name(),
        )));
    }
    let round_trip = sent.elapsed();
    liveness.set_round_trip(round_trip);
    Ok(round_trip)
}

/// Sends a Ping and waits for the Pong. Returns the time waited if the server has failed.
///
/// A server that acknowledges packets is alive: it may be overloaded, or the connection may be so full that the Pong is delayed. Such a
/// server has [`MAX_TIMEOUTS`] times the timeout, and so has any server after a change of this side's network. The Ping
/// is sent again at intervals, because the server needs a packet to acknowledge and because the lane may have been replaced.
async fn wait_for_pong<L: Link>(
    lanes: &Lanes<L>,
    pongs: &mut watch::Receiver<u64>,
    number: u64,
) -> Option<Duration> {
    let state = &lanes.state;
    let max_silence = state.liveness.config.timeout;
    // After an outage, noq can hold back the data that it sent on an abandoned path for several times
    // the length of the outage, while another path already works.
    let limit = max_silence.saturating_mul(MAX_TIMEOUTS);
    let (mut waited, mut silent) = (Duration::ZERO, Duration::ZERO);
    while waited < limit && silent < max_silence {
        let max_wait = RESEND_AFTER.min(max_silence - silent);
        let acknowledged = state.link.acknowledged();
        // The lane of the highest priority is not delayed by any number of other calls.
        let lane = lanes.get(Priority::Critical);
        lane.outbox
            .put(Wake::Now, |out| put_ping(out, ping_id(number)));
        drop(lane);
        let began = Instant::now();
        let answered = timeout(max_wait, pongs.wait_for(|answered| *answered >= number)).await;
        if answered.is_ok() {
            return None;
        }
        waited += max_wait;
        let is_roaming = state.liveness.is_roaming();
        // If timers are late, this process is overloaded and may not have read the Pong.
        let is_overloaded = began.elapsed() > max_wait + OVERLOAD_DELAY;
        if state.link.acknowledged() == acknowledged && !is_roaming && !is_overloaded {
            silent += max_wait;
        } else {
            silent = Duration::ZERO;
        }
    }
    Some(waited)
}

/// Spreads calls over several lanes while the path loses packets.
///
/// A lost packet blocks all later data of its stream until it is sent again. With several lanes it blocks only a part of the calls.
fn adapt_to_path<L: Link>(lanes: &Lanes<L>, before: &mut Packets, spreading: &mut Spreading) {
    let now = lanes.state.link.packets();
    let before = mem::replace(before, now);
    let sent = now.sent.saturating_sub(before.sent);
    let lost = now.lost.saturating_sub(before.lost);
    let is_lossy = lost > 0 && lost * 1000 >= sent * LOSSY_PERMILLE;
    let is_spread = spreading.update(is_lossy, lanes.state.liveness.config.interval);
    lanes.set_spread(if is_spread { MAX_LANES } else { 1 });
}

/// The time until which calls are spread. It grows with the length of the losses, because spread calls share fewer packets and take
/// nearly three times the processor time. A burst of a second, which touches two intervals, does not start the spreading.
#[derive(Default)]
struct Spreading {
    until: Option<Instant>,
    has_begun: bool,
}

impl Spreading {
    /// Counts an interval that has ended, and returns whether calls are spread in the next one.
    fn update(&mut self, is_lossy: bool, interval: Duration) -> bool {
        let now = Instant::now();
        let mut left = self
            .until
            .map_or(Duration::ZERO, |end| end.saturating_duration_since(now));
        if is_lossy {
            left = left.saturating_add(interval.saturating_mul(SPREAD_INTERVALS));
            self.until = Some(now + left.min(MAX_SPREAD_TIME));
        }
        let is_lasting = left
            > interval
                .saturating_mul(2 * SPREAD_INTERVALS)
                .min(MAX_SPREAD_TIME);
        self.has_begun = is_lasting || self.has_begun && !left.is_zero();
        self.has_begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_are_spread_for_a_time_that_grows_with_the_losses() {
        const SECOND: Duration = Duration::from_secs(1);
        for (lossy, expected) in [(0, 0), (1, 0), (2, 0), (3, 6), (5, 10), (100, 29)] {
            let (mut spreading, mut after) = (Spreading::default(), 0);
            for second in 0..lossy + 60 {
                let is_spread = spreading.update(second < lossy, SECOND);
                assert!(is_spread == (second >= 2) || second >= lossy);
                after += u32::from(is_spread && second >= lossy);
                sleep(SECOND).await;
            }
            assert_eq!(after, expected, "after {lossy} seconds with losses");
        }
    }
}
