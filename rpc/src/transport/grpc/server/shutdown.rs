//! [`ConnectionShutdown`]: determines when a connection is drained, when its calls are aborted, and when it is closed.

use std::{pin::Pin, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep_until},
};

use crate::{
    call::BoxFuture,
    platform::random_u64,
    server::peers::Session,
    transport::{
        grpc::{config::UNKNOWN_PEER_TIME, socket::LINGER},
        link::drain_begins,
    },
};

/// Maximum time for which a connection waits for another call before it is drained.
///
/// The best time to announce a shutdown is while the client waits for responses. Many clients, including tonic's, lose the calls that they
/// are about to send when the connection is closed. Therefore the drain starts shortly after the next call has arrived. Calls that arrive
/// until the client has processed the GOAWAY are delayed, because a caller that waits for a response sends no further call. A new
/// connection gets this time for its first call. If no call arrives, the connection is drained after this time.
pub(crate) const NEXT_CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time between the next call and the GOAWAY, in which other callers on the connection can send their calls.
const GATHER: Duration = Duration::from_millis(25);

/// Time between the GOAWAY and the first responses after it, in which the client can process the GOAWAY.
const TAKE_NOTE: Duration = Duration::from_millis(10);

/// Time that a shutdown waits for a stalled client: for its first bytes, or for its response to the
/// ping between the two GOAWAY frames. grpc-go uses the same value for the ping.
///
/// If a connection closes before its handshake, clients take the whole address for unreachable. They
/// fail their calls and back off, even if a successor listens there.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Next step in the shutdown of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Serve the calls that the client has already sent, and accept no others.
    Drain,
    /// Close the connection as soon as no call is in flight, even if the client has not confirmed the drain.
    CloseIdle,
    /// Abort the calls in flight.
    Abort,
    /// Close the connection.
    Close,
}

/// Maximum age of connections, and the time for which their calls may continue after that.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MaxAge {
    pub(crate) age: Option<Duration>,
    pub(crate) grace: Option<Duration>,
}

impl MaxAge {
    /// Returns the time at which a connection that opens now reaches its maximum age. It varies randomly by up to 10 %, so that connections
    /// that were opened together are not all replaced at the same time.
    fn of_new(self, now: Instant) -> Option<Instant> {
        let age = self.age?;
        let tenth = age / 10;
        #[allow(clippy::cast_precision_loss, reason = "it is random")]
        let part = random_u64() as f64 / u64::MAX as f64;
        let jittered = (age - tenth).saturating_add((tenth * 2).mul_f64(part));
        now.checked_add(jittered)
    }
}

/// Shutdown sequence of a connection. It starts when the server shuts down or when the connection reaches its maximum age.
pub(crate) struct ConnectionShutdown {
    /// Complete when the server shuts down or the session ends, with the time at which calls in flight
    /// are aborted. `FuturesUnordered` polls each only after it was woken.
    ends: FuturesUnordered<BoxFuture<'static, Instant>>,
    server_ends: bool,
    grace: Option<Duration>,
    /// Time at which the shutdown of the connection starts. `max_wait` is the maximum time that it then waits for another call.
    drain_at: Option<Instant>,
    max_wait: Duration,
    /// Arrival time of the call that the drain has waited for.
    next_call: Option<Instant>,
    abort_at: Option<Instant>,
    done: Option<(Step, Instant)>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl ConnectionShutdown {
    /// Creates the shutdown sequence of a connection that opens now. Before it drains, the connection waits for another call for at most
    /// `max_wait`.
    pub(crate) fn new(
        mut server: watch::Receiver<Option<Instant>>,
        max_age: MaxAge,
        max_wait: Duration,
    ) -> Self {
        Self {
            ends: FuturesUnordered::from_iter([Box::pin(
                async move { drain_begins(&mut server).await },
            ) as _]),
            server_ends: false,
            grace: max_age.grace,
            drain_at: max_age.of_new(Instant::now()),
            max_wait,
            next_call: None,
            abort_at: None,
            done: None,
            timer: None,
        }
    }

    /// Creates the shutdown sequence of a connection whose client may not call any method.
    pub(crate) fn of_unknown_peer(server: watch::Receiver<Option<Instant>>) -> Self {
        let max_age = MaxAge {
            age: None,
            grace: Some(LINGER),
        };
        Self {
            drain_at: Some(Instant::now() + UNKNOWN_PEER_TIME),
            ..Self::new(server, max_age, Duration::ZERO)
        }
    }

    /// Also ends the connection, without a grace period, when the program closes its session.
    pub(crate) fn ending_with(self, session: Session) -> Self {
        let closed = Box::pin(async move {
            session.closed().await;
            Instant::now()
        });
        self.ends.push(closed);
        self
    }

    /// Lets the calls in flight continue until the server shuts down.
    pub(crate) fn spare_calls(&mut self) {
        self.abort_at.take_if(|_| !self.server_ends);
    }

    /// Drains without waiting for another call, because a link announces its drain itself.
    pub(crate) const fn without_wait(&mut self) {
        self.max_wait = Duration::ZERO;
    }

    /// Starts the shutdown of the connection.
    pub(crate) fn begin(&mut self) {
        self.drain_at = earliest(self.drain_at, Some(Instant::now()));
    }

    /// Records that a call has arrived. Returns the time until which the call must be delayed, if any.
    pub(crate) fn on_call(&mut self) -> Option<Instant> {
        let drain_at = self.drain_at?;
        let now = Instant::now();
        if now < drain_at || (self.next_call.is_none() && self.done.is_some()) {
            return None;
        }
        let until = *self.next_call.get_or_insert(now) + GATHER + TAKE_NOTE;
        (now < until).then_some(until)
    }

    /// Waits for the next step.
    ///
    /// # Cancel safety
    /// No step is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Step {
        loop {
            let next = self.due();
            select! {
                Some(until) = self.ends.next() => {
                    self.server_ends = true;
                    self.begin();
                    self.abort_at = earliest(self.abort_at, Some(until));
                }
                step = at(&mut self.timer, next) => {
                    let now = Instant::now();
                    if step == Step::Drain && !self.server_ends {
                        let abort_at = self.grace.and_then(|grace| now.checked_add(grace));
                        self.abort_at = earliest(self.abort_at, abort_at);
                    }
                    self.done = Some((step, now));
                    return step;
                }
            }
        }
    }

    /// Returns the next step and its time, if the time is known.
    fn due(&self) -> Option<(Step, Instant)> {
        let abort = self.abort_at.map(|at| (Step::Abort, at));
        match self.done {
            None => {
                let at = self.drain_at?;
                let at = match self.next_call {
                    Some(called) => called + GATHER,
                    None => at.checked_add(self.max_wait).unwrap_or(at),
                };
                let at = self.abort_at.map_or(at, |abort_at| at.min(abort_at));
                Some((Step::Drain, at))
            }
            Some((Step::Drain, since)) => {
                let at = since + STALL_TIMEOUT;
                abort
                    .filter(|(_, abort_at)| *abort_at <= at)
                    .or(Some((Step::CloseIdle, at)))
            }
            Some((Step::CloseIdle, _)) => abort,
            Some((Step::Abort, since)) => Some((Step::Close, since + LINGER)),
            Some((Step::Close, _)) => None,
        }
    }
}

fn earliest(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    one.into_iter().chain(other).min()
}

/// Waits until the time of the step. Never completes without a step.
async fn at(timer: &mut Option<Pin<Box<Sleep>>>, next: Option<(Step, Instant)>) -> Step {
    let Some((step, at)) = next else {
        return std::future::pending().await;
    };
    let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(at)));
    if timer.deadline() != at {
        timer.as_mut().reset(at);
    }
    timer.as_mut().await;
    step
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// Returns the steps of a connection, each with the elapsed whole seconds.
    async fn steps(mut shutdown: ConnectionShutdown, count: usize) -> Vec<(Step, u64)> {
        let began = Instant::now();
        let mut steps = Vec::new();
        for _ in 0..count {
            let step = shutdown.next().await;
            steps.push((step, began.elapsed().as_secs()));
        }
        steps
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_ends_a_connection_step_by_step() {
        let server = watch::Sender::new(None);
        let shutdown =
            || ConnectionShutdown::new(server.subscribe(), MaxAge::default(), NEXT_CALL_TIMEOUT);
        let (mut busy, idle, hurried) = (shutdown(), shutdown(), shutdown());
        assert_eq!(busy.on_call(), None);
        assert!(busy.next().now_or_never().is_none());
        server.send_replace(Some(Instant::now() + seconds(20)));
        assert!(busy.next().now_or_never().is_none(), "it waits for a call");
        let held = Instant::now() + GATHER + TAKE_NOTE;
        assert_eq!([busy.on_call(), busy.on_call()], [Some(held); 2]);
        let all = [Step::Drain, Step::CloseIdle, Step::Abort, Step::Close];
        let expected = |at: [u64; 4]| all.into_iter().zip(at).collect::<Vec<_>>();
        let (busy, idle) = tokio::join!(steps(busy, 4), steps(idle, 4));
        assert_eq!(busy, expected([0, 5, 20, 21]));
        assert_eq!(idle, expected([1, 6, 20, 21]));
        // A connection whose grace period is already over skips the intermediate steps.
        let steps = steps(hurried, 3).await;
        let steps: Vec<_> = steps.into_iter().map(|(step, _)| step).collect();
        assert_eq!(steps, [Step::Drain, Step::Abort, Step::Close]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_connection_ends_about_at_its_age() {
        let server = watch::Sender::new(None);
        let max_age = MaxAge {
            age: Some(seconds(1000)),
            grace: Some(seconds(100)),
        };
        let mut ages = Vec::new();
        for _ in 0..50 {
            let [
                (Step::Drain, age),
                (Step::CloseIdle, _),
                (Step::Abort, abort),
            ] = steps(
                ConnectionShutdown::new(server.subscribe(), max_age, NEXT_CALL_TIMEOUT),
                3,
            )
            .await[..]
            else {
                panic!("other steps");
            };
            assert!((900..=1101).contains(&age), "{age}");
            assert!((99..=101).contains(&(abort - age)), "{age} {abort}");
            ages.push(age);
        }
        ages.sort_unstable();
        ages.dedup();
        assert!(ages.len() > 10, "{ages:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_permissions_ends_soon() {
        let server = watch::Sender::new(None);
        let shutdown = ConnectionShutdown::of_unknown_peer(server.subscribe());
        let expected = [(Step::Drain, 2), (Step::Abort, 3), (Step::Close, 4)];
        assert_eq!(steps(shutdown, 3).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_shortens_the_grace_of_an_old_connection() {
        let server = watch::Sender::new(None);
        let max_age = MaxAge {
            age: Some(seconds(10)),
            grace: None,
        };
        let mut shutdown = ConnectionShutdown::new(server.subscribe(), max_age, Duration::ZERO);
        assert_eq!(shutdown.next().await, Step::Drain);
        assert_eq!(shutdown.next().await, Step::CloseIdle);
        server.send_replace(Some(Instant::now() + seconds(3)));
        let told = Instant::now();
        assert_eq!(shutdown.next().await, Step::Abort);
        assert_eq!(told.elapsed().as_secs(), 3);
    }

    #[test]
    fn an_age_without_end_is_none() {
        let max_age = MaxAge {
            age: Some(Duration::MAX),
            grace: None,
        };
        assert_eq!(max_age.of_new(Instant::now()), None);
    }
}
