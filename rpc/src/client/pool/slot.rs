//! [`Slot`]: the state of the connection to one address, as a pure state machine. The current time and random numbers are arguments, and
//! the caller opens the connections.

use std::{error::Error as _, mem, time::Duration};

use super::config::PoolConfig;
use crate::{
    call::{
        Refused, Silent,
        connection::{ChannelState, NetworkPath},
    },
    message::Status,
    platform::{Instant, after},
};

/// State of the connection to one address.
///
/// Only failed attempts to connect cause a back-off, as in gRPC's [connection
/// back-off](https://github.com/grpc/grpc/blob/master/doc/connection-backoff.md). A connection that has answered calls is replaced
/// immediately when the server closes it, because servers limit the age of a connection or the number of its requests.
#[derive(Debug)]
pub(super) struct Slot<K> {
    state: State<K>,
    /// Number of attempts so far. The number of an attempt also identifies its connection.
    attempts: u64,
    /// Number of consecutive failed attempts.
    failures: u32,
    /// Number of calls in flight.
    calls: usize,
    /// Whether the connection has answered a call.
    answered: bool,
    /// Number of consecutive connections that were closed early. An answered call resets the count.
    early_closes: u32,
    /// Whether an attempt that is refused is followed by another attempt immediately. This is the case after a good connection has ended: a
    /// server that shuts down resets the connections that it has not accepted yet, while another server may already have taken over its
    /// port.
    retries_refusal: bool,
    /// Time at which the server last ended a connection in a way that announces a shutdown.
    drained_at: Option<Instant>,
    /// Time until which calls wait for a server whose last connection went silent.
    silent_until: Option<Instant>,
    /// Time at which the connection became idle. It has no meaning while calls are in flight.
    last_used: Instant,
    demand: Demand,
    /// Whether the connection carries an offer of services. It is then opened again without a call.
    has_offer: bool,
    /// Number of consecutive attempts for an offer that gave no lasting connection.
    redials: u32,
    /// Reason why the last connection with an offer has ended.
    ended: Option<Status>,
    /// Number of the last attempt whose lost connection was counted as a failed call.
    counted_attempt: u64,
    /// The connection that was discarded last. The caller must drop it without holding a lock.
    discarded: Option<K>,
}

/// Maximum number of consecutive connections that may be closed early without an answered call, before the next one counts as a failure.
///
/// The limit is high because a server that allows only ten requests per connection closes many connections before the first calls are
/// answered.
const MAX_EARLY_CLOSES: u32 = 100;

/// Maximum duration of an attempt that counts as refused. A longer attempt failed because the server did not respond.
pub(super) const REFUSED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum State<K> {
    /// No call has needed a connection yet, or the last connection has ended.
    Idle,
    Dialling {
        since: Instant,
    },
    Open {
        connection: K,
        since: Instant,
    },
    BackingOff {
        until: Instant,
        reason: Status,
    },
}

/// Whether the program still wants a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    Wanted,
    /// The connection was evicted, and no call has needed it since.
    Evicted,
    /// The program has ended its offer to the peer. A late call must not renew it.
    Withdrawn,
}

/// Instruction for a caller that needs a connection.
#[derive(Debug)]
pub(super) enum Next<K> {
    /// Make the call on this connection, and call [`Slot::release`] afterwards.
    Call(K),
    /// Open a connection, report the result to [`Slot::dialled`] with this attempt number, and wait.
    Dial(u64),
    /// Wait for the attempt that is under way.
    Wait,
    /// Fail the call with the reason why there is no connection.
    Refuse(Status),
}

impl<K: Clone> Slot<K> {
    pub(super) const fn new(now: Instant, has_offer: bool) -> Self {
        Self {
            state: State::Idle,
            attempts: 0,
            failures: 0,
            calls: 0,
            answered: false,
            early_closes: 0,
            retries_refusal: false,
            drained_at: None,
            silent_until: None,
            last_used: now,
            demand: Demand::Wanted,
            has_offer,
            redials: 0,
            ended: None,
            counted_attempt: 0,
            discarded: None,
        }
    }

    /// Requests a connection. A caller that has already waited for an attempt does not wait for a second one: `has_waited` turns a failed
    /// attempt into [`Next::Refuse`].
    pub(super) fn acquire(&mut self, now: Instant, has_waited: bool) -> Next<K> {
        if self.demand == Demand::Withdrawn {
            let why = "the channel was closed, or the member was removed from its group";
            return Next::Refuse(Status::failed_precondition(why));
        }
        self.demand = Demand::Wanted;
        match &self.state {
            State::Open { .. } | State::Dialling { .. } => {
                self.try_acquire().map_or(Next::Wait, Next::Call)
            }
            State::BackingOff { until, reason } if has_waited || now < *until => {
                Next::Refuse(reason.clone())
            }
            State::Idle | State::BackingOff { .. } => Next::Dial(self.begin_attempt(now)),
        }
    }

    /// Returns the connection for a call, if it is open. The caller must call [`release`](Self::release) afterwards.
    pub(super) fn try_acquire(&mut self) -> Option<K> {
        let connection = self.connection()?.clone();
        self.calls += 1;
        Some(connection)
    }

    /// Records the end of a call on the connection of this attempt. Only the last call in flight reads the clock.
    pub(super) fn release(&mut self, attempt: u64, answered: bool, now: impl FnOnce() -> Instant) {
        self.calls -= 1;
        if self.calls == 0 {
            self.last_used = now();
        }
        if answered {
            // Calls are also answered on connections that accept no new calls.
            self.early_closes = 0;
            self.answered |= attempt == self.attempts;
        }
    }

    /// Records the result of an attempt. Returns whether its connection is now the connection of the slot.
    pub(super) fn dialled(
        &mut self,
        attempt: u64,
        result: Result<K, Status>,
        config: &PoolConfig,
        now: Instant,
        random: u64,
    ) -> bool {
        let State::Dialling { since } = self.state else {
            return false;
        };
        if attempt != self.attempts {
            return false;
        }
        let retries_refusal = mem::take(&mut self.retries_refusal);
        match result {
            Ok(connection) => {
                self.last_used = now;
                self.answered = false;
                self.silent_until = None;
                self.state = State::Open {
                    connection,
                    since: now,
                };
                true
            }
            Err(_) if retries_refusal && now.saturating_duration_since(since) < REFUSED_WITHIN => {
                self.set_state(State::Idle);
                false
            }
            Err(reason) => {
                self.back_off(reason, config, now, random);
                false
            }
        }
    }

    /// Records that the connection of this attempt accepts no new calls.
    pub(super) fn closed(
        &mut self,
        attempt: u64,
        reason: Status,
        config: &PoolConfig,
        now: Instant,
        random: u64,
    ) {
        if self.has_offer {
            self.ended = Some(reason.clone());
        }
        let State::Open { since, .. } = &self.state else {
            return;
        };
        if attempt != self.attempts {
            return;
        }
        if Refused::is_source_of(&reason) {
            return self.back_off(reason, config, now, random);
        }
        self.drained_at = (!reason.was_accepted()).then_some(now);
        let silent = reason.source().and_then(|it| it.downcast_ref::<Silent>());
        self.silent_until = silent.map(|it| it.until);
        if self.answered || now.saturating_duration_since(*since) >= config.stable_after {
            self.reset();
            self.retries_refusal = true;
        } else if self.early_closes < MAX_EARLY_CLOSES {
            self.early_closes += 1;
            self.set_state(State::Idle);
        } else {
            self.back_off(reason, config, now, random);
        }
    }

    /// Returns the delay before an offer is renewed. `lasted` is the age of the connection that has ended, if there was one.
    ///
    /// A connection that did not last counts towards the back-off, because the server may close each connection of this client.
    pub(super) fn redial_delay(
        &mut self,
        lasted: Option<Duration>,
        config: &PoolConfig,
        random: u64,
    ) -> Duration {
        if lasted >= Some(config.backoff.longest) {
            self.redials = 0;
        }
        self.redials = self.redials.saturating_add(1);
        config.backoff.delay(self.redials, random)
    }

    /// Follows this attempt with the next one, and returns its number. Returns `None` if a call or an eviction has come first.
    pub(super) fn redial(&mut self, attempt: u64, now: Instant) -> Option<u64> {
        if self.demand != Demand::Wanted || attempt != self.attempts || self.is_live() {
            return None;
        }
        Some(self.begin_attempt(now))
    }

    /// Discards the connection or the attempt. The next call opens a new connection.
    pub(super) fn evict(&mut self) {
        self.reset();
        if self.demand == Demand::Wanted {
            self.demand = Demand::Evicted;
        }
    }

    /// Evicts the connection. If it has an offer, calls are refused until [`renew`](Self::renew).
    pub(super) fn withdraw(&mut self) {
        self.evict();
        if self.has_offer {
            self.demand = Demand::Withdrawn;
        }
    }

    /// Lets the next call renew an offer that was withdrawn.
    pub(super) fn renew(&mut self) {
        if self.demand == Demand::Withdrawn {
            self.demand = Demand::Evicted;
        }
    }

    /// Returns whether the loss of this attempt's connection is reported for the first time. All calls on it count as one failure.
    pub(super) const fn count_loss(&mut self, attempt: u64) -> bool {
        mem::replace(&mut self.counted_attempt, attempt) != attempt
    }

    /// Discards the connection if it has been idle for the idle timeout. Otherwise returns the time of the next check.
    pub(super) fn expire(
        &mut self,
        attempt: u64,
        config: &PoolConfig,
        now: Instant,
    ) -> Option<Instant> {
        if attempt != self.attempts || !matches!(self.state, State::Open { .. }) {
            return None;
        }
        if self.calls > 0 {
            return Some(after(now, config.idle_timeout));
        }
        let at = after(self.last_used, config.idle_timeout);
        if now < at {
            return Some(at);
        }
        self.reset();
        None
    }

    /// Returns the time since which the connection has been idle. Returns `None` if there is no connection or if it has calls.
    pub(super) const fn idle_since(&self) -> Option<Instant> {
        match self.state {
            State::Open { .. } if self.calls == 0 => Some(self.last_used),
            _ => None,
        }
    }

    /// Returns the beginning of an attempt that follows no failure and no silence. It is `now` if the attempt is still due.
    pub(super) fn first_attempt_since(&self, now: Instant) -> Option<Instant> {
        match self.state {
            _ if self.failures > 0 || self.silent_until.is_some() => None,
            State::Idle => Some(now),
            State::Dialling { since } => Some(since),
            _ => None,
        }
    }

    /// Returns whether a connection is open or being opened.
    pub(super) const fn is_live(&self) -> bool {
        matches!(self.state, State::Open { .. } | State::Dialling { .. })
    }

    /// Returns the connection, if it is open.
    pub(super) const fn connection(&self) -> Option<&K> {
        match &self.state {
            State::Open { connection, .. } => Some(connection),
            State::Idle | State::Dialling { .. } | State::BackingOff { .. } => None,
        }
    }

    pub(super) fn state(&self) -> ChannelState {
        match &self.state {
            State::Idle if self.silent_until.is_some() => ChannelState::Silent,
            State::Idle => match (&self.ended, self.demand) {
                (Some(reason), Demand::Wanted) => reason.to_state(),
                _ => ChannelState::Idle,
            },
            State::Dialling { .. } => ChannelState::Connecting,
            State::Open { since, .. } => ChannelState::Connected {
                since: *since,
                path: NetworkPath::Other,
            },
            State::BackingOff { reason, .. } => reason.to_state(),
        }
    }

    /// Ends the back-off at this time at the latest, and returns its end.
    pub(super) fn hurry(&mut self, latest: Instant) -> Option<Instant> {
        let State::BackingOff { until, .. } = &mut self.state else {
            return None;
        };
        *until = latest.min(*until);
        Some(*until)
    }

    /// Returns the number of calls in flight, including calls on earlier connections.
    pub(super) const fn calls(&self) -> usize {
        self.calls
    }

    pub(super) const fn drained_at(&self) -> Option<Instant> {
        self.drained_at
    }

    pub(super) fn turned_away_at(&self) -> Option<Instant> {
        self.drained_at.filter(|_| !self.answered)
    }

    pub(super) const fn silent_until(&self) -> Option<Instant> {
        self.silent_until
    }

    /// Returns the number of the latest attempt, which is also the number of the open connection.
    pub(super) const fn attempt(&self) -> u64 {
        self.attempts
    }

    /// Discards the connection or the attempt, and clears the history of failures.
    fn reset(&mut self) {
        self.set_state(State::Idle);
        self.failures = 0;
        self.early_closes = 0;
        self.retries_refusal = false;
    }

    /// Takes the connection that was discarded since the previous call. The caller must drop it without holding a lock, because dropping a
    /// connection may run arbitrary code.
    pub(super) const fn take_discarded(&mut self) -> Option<K> {
        self.discarded.take()
    }

    fn begin_attempt(&mut self, now: Instant) -> u64 {
        self.attempts += 1;
        self.state = State::Dialling { since: now };
        self.attempts
    }

    fn set_state(&mut self, state: State<K>) {
        if let State::Open { connection, .. } = mem::replace(&mut self.state, state) {
            self.discarded = Some(connection);
        }
    }

    fn back_off(&mut self, reason: Status, config: &PoolConfig, now: Instant, random: u64) {
        self.failures = self.failures.saturating_add(1);
        let until = after(now, config.backoff.delay(self.failures, random));
        self.set_state(State::BackingOff { until, reason });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::Backoff;

    const CONFIG: PoolConfig = PoolConfig {
        connect_timeout: Duration::from_secs(5),
        backoff: Backoff {
            first: Duration::from_secs(1),
            longest: Duration::from_secs(4),
        },
        stable_after: Duration::from_secs(10),
        idle_timeout: Duration::from_secs(60),
        max_connections: 1,
    };

    /// Runs a script against a slot. Each line contains the time in seconds, an event and the expected result.
    fn check(script: &str) {
        check_slot(false, script);
    }

    fn check_slot(has_offer: bool, script: &str) {
        let start = Instant::now();
        let mut slot: Slot<u64> = Slot::new(start, has_offer);
        for line in script
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (event, expected) = line.split_once(" => ").unwrap();
            let mut words = event.split(' ');
            let seconds: u64 = words.next().unwrap().parse().unwrap();
            let now = start + Duration::from_secs(seconds);
            let since_start = |at: Instant| (at - start).as_secs();
            let event = words.next().unwrap();
            let number = words.next().map_or(0, |word| word.parse().unwrap());
            let lost = || Status::unavailable("lost");
            let got = match event {
                "acquire" | "again" => match slot.acquire(now, event == "again") {
                    Next::Call(connection) => format!("call {connection}"),
                    Next::Dial(attempt) => format!("dial {attempt}"),
                    Next::Wait => "wait".to_owned(),
                    Next::Refuse(_) => match slot.state {
                        State::BackingOff { until, .. } => {
                            format!("refuse until {}", since_start(until))
                        }
                        _ => "refuse".to_owned(),
                    },
                },
                "open" => {
                    let current = slot.dialled(number, Ok(number), &CONFIG, now, u64::MAX);
                    format!("{current}")
                }
                "fail" => {
                    let current = slot.dialled(number, Err(lost()), &CONFIG, now, u64::MAX);
                    format!("{current}")
                }
                "close" => {
                    slot.closed(number, lost(), &CONFIG, now, u64::MAX);
                    format!("live {}", slot.is_live())
                }
                "expire" => match slot.expire(number, &CONFIG, now) {
                    Some(at) => format!("check at {}", since_start(at)),
                    None => format!("live {}", slot.is_live()),
                },
                "release" | "answer" => {
                    slot.release(slot.attempt(), event == "answer", || now);
                    format!("idle {}", slot.idle_since().is_some())
                }
                "reset" => {
                    slot.reset();
                    format!("live {}", slot.is_live())
                }
                "evict" | "withdraw" | "renew" => {
                    match event {
                        "evict" => slot.evict(),
                        "withdraw" => slot.withdraw(),
                        _ => slot.renew(),
                    }
                    format!("live {}", slot.is_live())
                }
                "delay" => {
                    let lasted = Some(Duration::from_secs(number));
                    format!("{:?}", slot.redial_delay(lasted, &CONFIG, u64::MAX))
                }
                "redial" => format!("{:?}", slot.redial(number, now)),
                other => panic!("{other}"),
            };
            assert_eq!(got, expected, "{line}");
        }
    }

    #[test]
    fn an_offer_is_renewed_unless_a_call_or_an_eviction_comes_first() {
        check_slot(
            true,
            "0 acquire => dial 1
             0 fail 1 => false
             0 delay 0 => 1s
             0 redial 1 => Some(2)
             0 redial 1 => None
             1 open 2 => true
             1 redial 2 => None
             2 close 2 => live false
             2 delay 1 => 2s
             2 delay 4 => 1s
             2 evict => live false
             3 redial 2 => None
             3 acquire => dial 3",
        );
    }

    #[test]
    fn a_late_call_does_not_renew_a_withdrawn_offer() {
        check_slot(
            true,
            "0 acquire => dial 1
             0 withdraw => live false
             0 open 1 => false
             0 evict => live false
             1 acquire => refuse
             1 renew => live false
             1 redial 1 => None
             1 acquire => dial 2",
        );
        check(
            "0 withdraw => live false
             0 acquire => dial 1",
        );
    }

    #[test]
    fn one_caller_dials_and_the_others_wait() {
        check(
            "0 acquire => dial 1
             0 acquire => wait
             1 open 1 => true
             1 again => call 1
             2 acquire => call 1
             3 release => idle false
             3 release => idle true",
        );
    }

    #[test]
    fn failures_double_the_delay_and_fail_calls_immediately() {
        check(
            "0 acquire => dial 1
             0 fail 1 => false
             0 acquire => refuse until 1
             1 acquire => dial 2
             1 fail 2 => false
             2 acquire => refuse until 3
             3 acquire => dial 3
             3 fail 3 => false
             7 acquire => dial 4
             7 fail 4 => false
             7 acquire => refuse until 11",
        );
    }

    #[test]
    fn a_caller_that_waited_for_a_failed_attempt_does_not_dial_again() {
        check(
            "0 acquire => dial 1
             0 fail 1 => false
             9 again => refuse until 1
             9 acquire => dial 2",
        );
    }

    #[test]
    fn a_connection_that_answered_is_replaced_at_once_however_short_it_lived() {
        check(
            "0 acquire => dial 1
             0 open 1 => true
             0 acquire => call 1
             0 answer => idle true
             0 close 1 => live false
             0 acquire => dial 2
             0 open 2 => true
             0 acquire => call 2
             0 answer => idle true
             0 close 2 => live false
             0 acquire => dial 3",
        );
    }

    #[test]
    fn many_useless_connections_count_as_failures() {
        let mut script = String::new();
        for attempt in 1..=MAX_EARLY_CLOSES + 1 {
            script += &format!("0 acquire => dial {attempt}\n0 open {attempt} => true\n");
            script += &format!("0 close {attempt} => live false\n");
        }
        check(&(script + "0 acquire => refuse until 1"));
    }

    #[test]
    fn an_answer_on_a_draining_connection_shows_that_the_server_works() {
        let mut script = String::new();
        for attempt in 1..=3 * MAX_EARLY_CLOSES {
            script += &format!("0 acquire => dial {attempt}\n0 open {attempt} => true\n");
            script += &format!("0 acquire => call {attempt}\n0 close {attempt} => live false\n");
            script += "0 answer => idle false\n";
        }
        check(&script);
    }

    #[test]
    fn after_a_good_connection_one_refusal_is_forgiven() {
        check(
            "0 acquire => dial 1
             0 open 1 => true
             20 close 1 => live false
             20 acquire => dial 2
             20 fail 2 => false
             20 again => dial 3
             20 fail 3 => false
             20 again => refuse until 21",
        );
    }

    #[test]
    fn a_server_that_does_not_answer_is_not_dialled_again_at_once() {
        check(
            "0 acquire => dial 1
             0 open 1 => true
             20 close 1 => live false
             20 acquire => dial 2
             25 fail 2 => false
             25 again => refuse until 26",
        );
    }

    #[test]
    fn events_of_older_connections_are_ignored() {
        check(
            "0 acquire => dial 1
             0 reset => live false
             0 acquire => dial 2
             1 open 1 => false
             1 fail 1 => false
             1 open 2 => true
             20 close 1 => live true
             99 expire 1 => live true
             99 acquire => call 2",
        );
    }

    #[test]
    fn a_time_out_of_range_is_in_the_distant_future() {
        let now = Instant::now();
        assert!(after(now, Duration::MAX) > now + Duration::from_secs(1_000_000));
    }

    #[test]
    fn a_discarded_connection_is_returned_to_the_caller() {
        let now = Instant::now();
        let mut slot = Slot::new(now, false);
        for attempt in 1..=2 {
            let _ = slot.acquire(now, false);
            assert!(slot.dialled(attempt, Ok(attempt), &CONFIG, now, 0));
            assert_eq!(slot.take_discarded(), None);
            slot.reset();
            assert_eq!(slot.take_discarded(), Some(attempt));
        }
    }

    #[test]
    fn a_connection_without_calls_expires() {
        check(
            "0 acquire => dial 1
             0 open 1 => true
             0 expire 1 => check at 60
             30 acquire => call 1
             60 expire 1 => check at 120
             100 release => idle true
             120 expire 1 => check at 160
             160 expire 1 => live false
             160 acquire => dial 2",
        );
    }
}
