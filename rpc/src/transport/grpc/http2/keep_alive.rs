//! [`KeepAliveMonitor`]: keep-alive with PING frames (gRFC A8), for clients and servers.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep, sleep};

use super::receive_buffer::ReceiveBuffer;
use crate::transport::grpc::config::KeepAlive;

/// Default minimum interval between pings that gRPC servers allow while calls are in flight.
const PERMITTED_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Default minimum interval between pings that gRPC servers allow without calls in flight.
const PERMITTED_IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// Number of early pings that a gRPC server tolerates. It closes the connection after the next early ping. The server resets its count when
/// it sends headers or data.
const FORGIVEN_PINGS: u32 = 2;

/// Detects a lost peer. After a period of silence, the monitor sends a ping and expects a sign of life within the timeout.
///
/// Every received byte is a sign of life, since the response to a ping may be queued behind an upload. Room in a socket that was full is a
/// sign of life too, since over a slow link the ping itself may be queued behind other data.
pub(crate) struct KeepAliveMonitor {
    config: KeepAlive,
    pings: PingPong,
    /// Expires at the end of the permitted silence, or at the end of the time for a response.
    timer: Pin<Box<Sleep>>,
    /// Time by which the peer must give a sign of life.
    answer_by: Option<Instant>,
    /// Time of the unanswered ping. `h2` allows one ping at a time.
    pinged_at: Option<Instant>,
    receive_buffer: Arc<ReceiveBuffer>,
    /// Value of [`Traffic::signs_of_life`](super::traffic::Traffic::signs_of_life) when the timer was set.
    seen: usize,
    /// Limits the pings that a client sends. Clients do not limit the pings of servers, so it is `None` on servers.
    allowance: Option<Allowance>,
}

impl KeepAliveMonitor {
    /// Monitors a client.
    pub(crate) fn new(
        config: KeepAlive,
        pings: PingPong,
        receive_buffer: &Arc<ReceiveBuffer>,
    ) -> Self {
        Self {
            config,
            pings,
            timer: Box::pin(sleep(config.interval)),
            answer_by: None,
            pinged_at: None,
            receive_buffer: Arc::clone(receive_buffer),
            seen: receive_buffer.traffic().signs_of_life(),
            allowance: None,
        }
    }

    /// Monitors a server. It sends no more pings than the server allows.
    pub(crate) fn of_server(
        mut config: KeepAlive,
        pings: PingPong,
        receive_buffer: &Arc<ReceiveBuffer>,
        rules: PingRules,
    ) -> Self {
        config.interval = rules.slowed(config.interval);
        Self {
            allowance: Some(Allowance::new(rules)),
            ..Self::new(config, pings, receive_buffer)
        }
    }

    pub(super) const fn timeout(&self) -> Duration {
        self.config.timeout
    }

    /// Returns for how long the peer has owed a sign of life.
    pub(super) fn unanswered_for(&self) -> Duration {
        let is_silent =
            self.answer_by.is_some() && self.receive_buffer.traffic().signs_of_life() == self.seen;
        self.pinged_at
            .filter(|_| is_silent)
            .map_or(Duration::ZERO, |it| it.elapsed())
    }

    /// Completes when the peer has failed to respond in time. `has_calls` is whether a call is in flight.
    /// While `is_cut_off` returns true, no ping is sent and the timeout starts anew: after an outage, the
    /// response can wait for the back-off of the peer's TCP.
    pub(crate) fn poll_lost(
        &mut self,
        cx: &mut Context<'_>,
        has_calls: bool,
        is_cut_off: Option<&dyn Fn() -> bool>,
    ) -> Poll<()> {
        loop {
            if let Some(at) = self
                .pinged_at
                .take_if(|_| self.pings.poll_pong(cx).is_ready())
            {
                self.receive_buffer.traffic().set_round_trip(at.elapsed());
                self.tolerate_silence();
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if self.receive_buffer.traffic().signs_of_life() != self.seen {
                self.tolerate_silence();
                continue;
            }
            let step = is_cut_off.map_or(Duration::MAX, |_| Duration::from_secs(3));
            let (now, timeout) = (Instant::now(), self.config.timeout);
            if is_cut_off.is_some_and(|it| it()) {
                self.answer_by = self.answer_by.map(|_| crate::platform::after(now, timeout));
                self.wait(step);
                continue;
            }
            if let Some(answer_by) = self.answer_by {
                if answer_by <= now {
                    return Poll::Ready(());
                }
                self.wait(step.min(answer_by - now));
                continue;
            }
            if self.pinged_at.is_none() {
                let forbidden = self.forbidden_for(has_calls);
                if !forbidden.is_zero() {
                    self.wait(forbidden.min(self.config.interval));
                    continue;
                }
                self.ping();
            }
            self.answer_by = Some(crate::platform::after(now, timeout));
            self.wait(step.min(timeout));
        }
    }

    /// Returns how long the peer does not permit another ping. If the result is zero, the ping counts as sent.
    fn forbidden_for(&mut self, has_calls: bool) -> Duration {
        let messages = self.receive_buffer.traffic().messages();
        match &mut self.allowance {
            Some(allowance) => allowance.take(Instant::now(), has_calls, messages),
            None => Duration::ZERO,
        }
    }

    pub(crate) fn ping(&mut self) {
        // Fails if the connection is closing.
        self.pinged_at = self
            .pings
            .send_ping(Ping::opaque())
            .is_ok()
            .then(Instant::now);
    }

    fn tolerate_silence(&mut self) {
        self.answer_by = None;
        self.wait(self.config.interval);
    }

    fn wait(&mut self, time: Duration) {
        self.seen = self.receive_buffer.traffic().signs_of_life();
        self.timer
            .as_mut()
            .reset(crate::platform::after(Instant::now(), time));
    }
}

/// Limits for pinging servers.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingRules {
    /// Whether pings are sent only while calls are in flight.
    pub(crate) only_with_calls: bool,
    /// Minimum interval between pings that the servers allow, with and without calls in flight. `None` means the defaults of gRPC.
    pub(crate) permitted_interval: Option<Duration>,
    /// Number of connections that servers have closed because of too many pings. Each of them doubles all intervals.
    pub(crate) complaints: Arc<AtomicU32>,
}

impl PingRules {
    /// Records that a server has closed a connection because of too many pings.
    pub(crate) fn complain(&self) {
        self.complaints.fetch_add(1, Ordering::Relaxed);
    }

    fn slowed(&self, interval: Duration) -> Duration {
        // Limited to 16 doublings, which turn even a few seconds into days.
        let doublings = self.complaints.load(Ordering::Relaxed).min(16);
        interval.saturating_mul(1 << doublings)
    }
}

/// Counts the pings of a client in the same way as gRPC servers. The caller passes in the time.
#[derive(Debug)]
struct Allowance {
    rules: PingRules,
    last: Option<Instant>,
    /// Number of early pings that the server still tolerates.
    early: u32,
    /// Value of [`Traffic::messages`](super::traffic::Traffic::messages) when it was read last.
    messages: usize,
}

impl Allowance {
    const fn new(rules: PingRules) -> Self {
        Self {
            rules,
            last: None,
            early: FORGIVEN_PINGS,
            messages: 0,
        }
    }

    /// Returns how long no ping may be sent. If the result is zero, the ping counts as sent.
    fn take(&mut self, now: Instant, has_calls: bool, messages: usize) -> Duration {
        if self.rules.only_with_calls && !has_calls {
            return Duration::MAX;
        }
        if messages != self.messages {
            // The server has reset its count of early pings. It tolerates one more early ping than this value, but the message and the last
            // ping may have crossed, and then the last ping counts already.
            self.messages = messages;
            self.early = FORGIVEN_PINGS;
        }
        let interval = match self.rules.permitted_interval {
            Some(permitted) => permitted,
            None if has_calls => PERMITTED_INTERVAL,
            None => PERMITTED_IDLE_INTERVAL,
        };
        // Adds a margin, since a ping may travel faster than the previous one.
        let interval = self.rules.slowed(interval.saturating_add(interval / 32));
        let forbidden = self.last.map_or(Duration::ZERO, |last| {
            interval.saturating_sub(now.saturating_duration_since(last))
        });
        if !forbidden.is_zero() {
            if self.early == 0 {
                return forbidden;
            }
            self.early -= 1;
        }
        self.last = Some(now);
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, Bytes};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::transport::grpc::http2::Metered;

    const PING: u8 = 6;

    /// Simulates a server that answers `pongs` pings, and sends a WINDOW_UPDATE at each of the given times in seconds.
    async fn serve(io: DuplexStream, mut pongs: usize, updates: Vec<u64>) {
        let (mut from_client, mut to_client) = tokio::io::split(io);
        let send = async |to_client: &mut tokio::io::WriteHalf<_>, kind, flags, payload: &[u8]| {
            let mut frame = vec![0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 0];
            frame.put_slice(payload);
            to_client.write_all(&frame).await.unwrap();
        };
        send(&mut to_client, 4, 0, &[]).await;
        from_client.read_exact(&mut [0; 24]).await.unwrap();
        let began = Instant::now();
        let mut updates = updates.into_iter().peekable();
        loop {
            let mut header = [0; 9];
            let update = updates.peek().copied().unwrap_or(u64::MAX >> 20);
            tokio::select! {
                biased;
                read = from_client.read_exact(&mut header) => if read.is_err() {
                    return;
                },
                () = tokio::time::sleep_until(began + Duration::from_secs(update)) => {
                    updates.next();
                    send(&mut to_client, 8, 0, &[0, 0, 0, 1]).await;
                    continue;
                }
            }
            let mut payload = vec![0; usize::from(header[2])];
            from_client.read_exact(&mut payload).await.unwrap();
            if header[3] == PING && pongs > 0 {
                pongs -= 1;
                send(&mut to_client, PING, 1, &payload).await;
            }
        }
    }

    /// Returns after how many seconds the client gives up the simulated server.
    async fn lost_after(
        pongs: usize,
        updates: Vec<u64>,
        rules: PingRules,
        has_calls: impl Fn(u64) -> bool,
    ) -> u64 {
        let (near, far) = tokio::io::duplex(4096);
        tokio::spawn(serve(far, pongs, updates));
        let receive_buffer = Arc::default();
        let handshake =
            h2::client::Builder::new().handshake::<_, Bytes>(Metered::new(near, &receive_buffer));
        let (_send, mut connection) = handshake.await.unwrap();
        let pings = connection.ping_pong().unwrap();
        // The server's settings count as a sign of life, so they are read first.
        let settled = tokio::time::timeout(Duration::from_millis(1), &mut connection);
        assert!(settled.await.is_err());
        let mut alive =
            KeepAliveMonitor::of_server(KeepAlive::default(), pings, &receive_buffer, rules);
        let began = Instant::now();
        std::future::poll_fn(|cx| {
            for _ in 0..2 {
                assert!(Pin::new(&mut connection).poll(cx).is_pending());
                receive_buffer.buffer_pending();
                if alive
                    .poll_lost(cx, has_calls(began.elapsed().as_secs()), None)
                    .is_ready()
                {
                    return Poll::Ready(());
                }
            }
            Poll::Pending
        })
        .await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_server_is_noticed_within_what_servers_allow() {
        for (pongs, seconds) in [(0, 30), (1, 50), (2, 70), (3, 379), (4, 688)] {
            let lost = lost_after(pongs, Vec::new(), PingRules::default(), |_| true);
            assert_eq!(lost.await, seconds, "after {pongs} answers");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rules_change_how_often_a_server_is_pinged() {
        let permitted = |seconds| PingRules {
            permitted_interval: Some(Duration::from_secs(seconds)),
            ..PingRules::default()
        };
        let lost = lost_after(10, Vec::new(), permitted(20), |_| true);
        assert_eq!(lost.await, 235);
        let only_with_calls = PingRules {
            only_with_calls: true,
            ..PingRules::default()
        };
        let lost = lost_after(0, Vec::new(), only_with_calls, |seconds| seconds >= 1_000);
        assert_eq!(lost.await, 1_010);
        let slowed = permitted(20);
        slowed.complain();
        slowed.complain();
        let lost = lost_after(0, Vec::new(), slowed, |_| true);
        assert_eq!(lost.await, 4 * 20 + 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_sends_anything_stays() {
        let updates = (1..=40).map(|at| 15 * at).collect();
        let lost = lost_after(0, updates, PingRules::default(), |_| true).await;
        assert!((600 + 30..=600 + 50).contains(&lost), "{lost}");
    }

    /// Implementations of gRPC servers that count pings differently.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Language {
        Go,
        Core,
        Java,
    }

    /// Limits pings in the same way as gRPC servers do by default.
    struct Enforcer {
        language: Language,
        last: Option<u64>,
        has_sent: bool,
        strikes: u32,
    }

    impl Enforcer {
        fn send(&mut self) {
            if self.language == Language::Go {
                self.has_sent = true;
            } else {
                (self.last, self.strikes) = (None, 0);
            }
        }

        /// Records a ping, and returns whether the server closes the connection.
        fn ping(&mut self, at_ms: u64, has_calls: bool) -> bool {
            let minutes = if has_calls { 5 } else { 120 };
            let is_early = self
                .last
                .is_some_and(|last| at_ms < last + minutes * 60_000);
            if std::mem::take(&mut self.has_sent) {
                self.strikes = 0;
            } else if is_early {
                self.strikes += 1;
            }
            // The Java implementation stores only the time of the last ping that was not early.
            if self.language != Language::Java || !is_early {
                self.last = Some(at_ms);
            }
            self.strikes > 2
        }
    }

    enum Event {
        /// A call begins (`true`) or is cancelled (`false`).
        Calls(bool),
        Sends,
        Pinged,
    }

    #[tokio::test(start_paused = true)]
    async fn no_server_counts_too_many_pings() {
        let began = Instant::now();
        for seed in 1..400_u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut random = |below: u64| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state % below
            };
            // Events in the order in which they reach the server. Each direction keeps its order and takes up to eight seconds.
            let mut events = Vec::new();
            let (mut to_server, mut to_client) = (0, 0);
            let mut allowance = Allowance::new(PingRules::default());
            let (mut sent, mut heard) = (Vec::new(), 0);
            let (mut has_calls, mut now) = (false, 0);
            let quiet = 1 + random(200);
            while now < 10 * 3_600_000 {
                now += 1_000 + random(40_000);
                to_server = to_server.max(now + random(8_000));
                if random(quiet) == 0 {
                    has_calls = !has_calls;
                    events.push((to_server, Event::Calls(has_calls)));
                }
                if has_calls && random(quiet) == 0 {
                    let at = to_server + random(1_000);
                    events.push((at, Event::Sends));
                    to_client = to_client.max(at + random(8_000));
                    sent.push(to_client);
                }
                heard += sent[heard..].iter().take_while(|at| **at <= now).count();
                let at = began + Duration::from_millis(now);
                if allowance.take(at, has_calls, heard).is_zero() {
                    events.push((to_server, Event::Pinged));
                }
            }
            events.sort_by_key(|(at, _)| *at);
            for language in [Language::Go, Language::Core, Language::Java] {
                let mut enforcer = Enforcer {
                    language,
                    last: None,
                    has_sent: false,
                    strikes: 0,
                };
                let mut has_calls = false;
                for (at, event) in &events {
                    match event {
                        Event::Calls(are) => has_calls = *are,
                        Event::Sends => enforcer.send(),
                        Event::Pinged => {
                            let closes = enforcer.ping(*at, has_calls);
                            assert!(!closes, "seed {seed}, {language:?}, at {at} ms");
                        }
                    }
                }
            }
        }
    }
}
