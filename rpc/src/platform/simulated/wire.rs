//! [`Socket`]: one end of a simulated connection.
//!
//! The model keeps the properties on which calls depend: windows, limits on streams, priorities, streams that overtake
//! each other, data that a close or a reset discards, keep-alives and timeouts. It has no congestion
//! control. A frame that cannot arrive is held until it can, in place of retransmissions. TCP is a
//! connection with one stream, whose packets the kernel answers even if the process is frozen.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use tokio::{sync::Notify, time::Instant};

use super::world::Process;
use crate::platform::{lock, random_u64, until};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Quic,
    Tcp,
}

/// Reason why a stream or a connection has ended.
#[derive(Clone, Debug)]
pub(crate) enum Ended {
    /// The peer has reset or stopped the stream, with this code.
    Stream(u64),
    ByPeer(u64, String),
    Locally(u64, String),
    Reset,
    TimedOut,
}

/// One end of a connection. Clones are handles of the same end.
#[derive(Clone)]
pub(crate) struct Socket {
    pub(super) wire: Arc<Wire>,
    /// 0 for the client, and 1 for the server.
    pub(super) side: usize,
}

pub(super) struct Wire {
    pub(super) protocol: Protocol,
    pub(super) processes: [Arc<Process>; 2],
    pub(super) ports: [u16; 2],
    pub(super) state: Mutex<State>,
    /// Notified when an end is closed or has a stream to accept.
    pub(super) changed: [Notify; 2],
}

#[derive(Default)]
pub(super) struct State {
    pub(super) ends: [End; 2],
    pub(super) pipes: BTreeMap<u64, Pipe>,
}

#[derive(Default)]
pub(super) struct End {
    pub(super) ended: Option<Ended>,
    /// The one-way and the bidirectional streams that the peer has opened, and this side has not accepted.
    pub(super) unaccepted: [VecDeque<u64>; 2],
    /// For both kinds, the newest stream of which a frame has arrived. That opens all older ones.
    pub(super) announced: [u64; 2],
    /// For both kinds, the number of streams that the peer may have open, and the streams that count towards it.
    pub(super) max_streams: [usize; 2],
    pub(super) streams: [Vec<u64>; 2],
    /// Receive window of the connection.
    pub(super) window_bytes: Option<usize>,
    /// Sum of [`Pipe::unread_bytes`] over the streams that this side writes.
    pub(super) unread_bytes: usize,
    /// Tasks that wait for the window of the connection, or for its limit on streams.
    pub(super) blocked: Vec<Waker>,
    /// Streams with unsent frames, by priority.
    ready: BTreeMap<i32, VecDeque<u64>>,
    is_sending: bool,
    is_acknowledging: bool,
    held: Vec<Frame>,
    /// Whether a frame is lost for ever, so that later data cannot be delivered in order.
    has_gap: bool,
    packets: u64,
    received_bytes: u64,
    acknowledgements: u64,
    silence: Duration,
    keep_alive: Option<Duration>,
    timeout: Option<Duration>,
}

/// One direction of a stream.
#[derive(Default)]
pub(super) struct Pipe {
    pub(super) priority: i32,
    pub(super) unsent: VecDeque<Item>,
    /// Bytes that were written, and not reported as read.
    pub(super) unread_bytes: usize,
    /// Whether the peer has acknowledged the end, or has stopped the stream.
    pub(super) is_settled: bool,
    pub(super) stopped: Option<u64>,
    pub(super) arrived: VecDeque<Item>,
    pub(super) is_discarded: bool,
    pub(super) dropped_halves: u8,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    pub(super) on_settled: Option<Waker>,
    last_arrival: Option<Instant>,
}

pub(super) enum Item {
    Data(Bytes),
    Finish,
    Reset(u64),
}

pub(super) enum Frame {
    Stream(u64, Vec<Item>),
    Credit(u64, usize),
    /// Acknowledges the end of a stream, or stops it with a code.
    Settle(u64, Option<u64>),
    End(Ended),
    Ping,
    Ack,
}

impl Socket {
    pub(crate) fn process(&self) -> &Arc<Process> {
        &self.wire.processes[self.side]
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.process().ip(), self.wire.ports[self.side])
    }

    pub(crate) fn peer(&self) -> Self {
        Self {
            wire: Arc::clone(&self.wire),
            side: 1 - self.side,
        }
    }

    /// Returns the numbers of received packets and of received acknowledgements.
    pub(crate) fn received(&self) -> (u64, u64) {
        let end = &self.lock().ends[self.side];
        (end.packets, end.acknowledgements)
    }

    /// Returns the bytes that have arrived on all streams.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.lock().ends[self.side].received_bytes
    }

    pub(crate) fn set_keep_alive(&self, interval: Duration) {
        self.lock().ends[self.side].keep_alive = Some(interval);
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) {
        self.lock().ends[self.side].timeout = Some(timeout);
    }

    pub(crate) fn silence(&self) -> Duration {
        self.lock().ends[self.side].silence
    }

    pub(crate) fn set_window(&self, bytes: usize) {
        let mut state = self.lock();
        state.ends[self.side].window_bytes = Some(bytes);
        state.ends[1 - self.side].unblock();
    }

    pub(crate) fn allow_streams(&self, is_bidirectional: bool, max: u32) {
        let mut state = self.lock();
        state.ends[self.side].max_streams[usize::from(is_bidirectional)] = max as usize;
        state.ends[1 - self.side].unblock();
    }

    pub(crate) fn ended(&self) -> Option<Ended> {
        self.lock().ends[self.side].ended.clone()
    }

    pub(crate) async fn closed(&self) -> Ended {
        self.until(|end| end.ended.clone()).await
    }

    pub(crate) fn close(&self, code: u64, reason: &str) {
        if self.end(Ended::Locally(code, reason.to_owned())) {
            self.send(Frame::End(Ended::ByPeer(code, reason.to_owned())));
        }
    }

    /// Closes a TCP socket. The kernel first delivers the data that was written.
    pub(crate) fn linger(self) {
        let world = Arc::clone(&self.process().world);
        world.at(Instant::now() + KEEP_ALIVE, move || {
            let is_sent = self
                .lock()
                .pipes
                .get(&(TCP_STREAM + self.side as u64))
                .is_none_or(|it| it.is_settled);
            if is_sent || self.ended().is_some() {
                self.end(Ended::Locally(0, "no longer used".to_owned()));
            } else {
                self.linger();
            }
        });
    }

    pub(super) async fn until<T>(&self, mut check: impl FnMut(&mut End) -> Option<T>) -> T {
        let changed = &self.wire.changed[self.side];
        until(changed, || check(&mut self.lock().ends[self.side])).await
    }

    /// Ends this side without a word to the peer. Returns whether it was open.
    pub(super) fn end(&self, why: Ended) -> bool {
        let mut state = self.lock();
        let end = &mut state.ends[self.side];
        if end.ended.is_some() {
            return false;
        }
        let (peer, port) = (self.peer(), self.wire.ports[0]);
        let connection = format!("connection {port} with {:?}", peer.process());
        match end.ended.insert(why) {
            Ended::Locally(code, reason) => self
                .process()
                .note(format!("closes {connection}: {reason:?}, code {code}")),
            Ended::TimedOut => self.process().note(format!("{connection} times out")),
            _ => {}
        }
        end.unblock();
        // Nothing repeats the lost frames any more.
        if !mem::take(&mut state.ends[peer.side].held).is_empty() {
            state.ends[peer.side].has_gap = true;
        }
        for pipe in state.pipes.values_mut() {
            [&mut pipe.reader, &mut pipe.writer, &mut pipe.on_settled]
                .into_iter()
                .for_each(wake);
        }
        self.wire.changed[self.side].notify_waiters();
        true
    }

    pub(super) fn queue(&self, state: &mut State, id: u64, item: Item) {
        let Some(pipe) = state.pipes.get_mut(&id) else {
            return;
        };
        let end = &mut state.ends[self.side];
        if pipe.unsent.is_empty() {
            end.ready.entry(pipe.priority).or_default().push_back(id);
        }
        pipe.unsent.push_back(item);
        if !mem::replace(&mut end.is_sending, true) {
            self.at(Instant::now(), Self::transmit);
        }
    }

    /// Sends the queued frames, as far as the rate of the route allows.
    fn transmit(self) {
        let (now, peer, mut state) = (Instant::now(), self.peer(), self.lock());
        let (world, from, to) = (
            &self.process().world,
            self.process().host,
            peer.process().host,
        );
        let State { ends, pipes } = &mut *state;
        let end = &mut ends[self.side];
        while end.ended.is_none()
            && let Some(mut first) = end.ready.last_entry()
        {
            let Some(id) = first.get_mut().pop_front() else {
                first.remove();
                continue;
            };
            let Some(pipe) = pipes.get_mut(&id) else {
                continue;
            };
            let (items, sent, delay) = world.route(from, to, |route| {
                let Some(rate) = route.bytes_per_second else {
                    return (pipe.take(usize::MAX).0, now, route.delay);
                };
                // A share of the rate, so that other streams and connections get their turns.
                let (items, bytes) = pipe.take((rate as usize / 50).max(1));
                let begin = route.busy_until.map_or(now, |it| it.max(now));
                let sent = begin + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
                (items, *route.busy_until.insert(sent), route.delay)
            });
            let arrival = (sent + jittered(delay)).max(pipe.last_arrival.unwrap_or(now));
            pipe.last_arrival = Some(arrival);
            peer.at(arrival, move |it| it.arrive(Frame::Stream(id, items)));
            if !pipe.unsent.is_empty() {
                first.get_mut().push_back(id);
            }
            if sent > now + Duration::from_millis(1) {
                return self.at(sent, Self::transmit);
            }
        }
        end.is_sending = false;
    }

    pub(super) fn send(&self, frame: Frame) {
        let (peer, from) = (self.peer(), self.process());
        if from.is_alive() || self.wire.protocol == Protocol::Tcp {
            let delay = from
                .world
                .route(from.host, peer.process().host, |it| it.delay);
            peer.at(Instant::now() + jittered(delay), |it| it.arrive(frame));
        }
    }

    fn arrive(&self, frame: Frame) {
        let (is_blocked, mut state) = (self.is_blocked(), self.lock());
        if matches!(frame, Frame::Ack) {
            state.ends[1 - self.side].is_acknowledging = false;
        }
        let is_repeated =
            state.ends[1 - self.side].ended.is_none() && !matches!(frame, Frame::Ping | Frame::Ack);
        if is_blocked || self.is_paused() {
            // The socket of a frozen process keeps the packet that closes the connection.
            if is_repeated || !is_blocked && matches!(frame, Frame::End(_)) {
                state.ends[self.side].held.push(frame);
            } else if matches!(frame, Frame::Stream(..)) {
                state.ends[self.side].has_gap = true;
            }
            return;
        }
        let held = mem::take(&mut state.ends[self.side].held);
        drop(state);
        held.into_iter()
            .chain([frame])
            .for_each(|it| self.receive(it));
    }

    fn receive(&self, frame: Frame) {
        let mut state = self.lock();
        let end = &mut state.ends[self.side];
        if end.ended.is_some() {
            if !matches!(frame, Frame::End(_)) && self.wire.protocol == Protocol::Tcp {
                self.send(Frame::End(Ended::Reset));
            } else if let (Frame::Ping, Some(Ended::Locally(code, reason))) = (frame, &end.ended)
                && end.silence.is_zero()
            {
                // QUIC repeats its close only for a moment.
                self.send(Frame::End(Ended::ByPeer(*code, reason.clone())));
            }
            return;
        }
        (end.packets, end.silence) = (end.packets + 1, Duration::ZERO);
        if !matches!(frame, Frame::Ack | Frame::End(_))
            && !mem::replace(&mut end.is_acknowledging, true)
        {
            self.send(Frame::Ack);
        }
        match frame {
            Frame::Ping => {}
            Frame::Stream(..) if end.has_gap => {}
            Frame::Ack => end.acknowledgements += 1,
            Frame::End(why) => {
                drop(state);
                self.end(why);
            }
            Frame::Credit(id, bytes) => state.credit(self.side, id, bytes),
            Frame::Settle(id, code) => {
                if code.is_some() {
                    state.credit(self.side, id, usize::MAX);
                }
                if let Some(pipe) = state.pipes.get_mut(&id) {
                    (pipe.is_settled, pipe.stopped) = (true, pipe.stopped.or(code));
                    pipe.unsent.clear();
                    wake(&mut pipe.on_settled);
                }
                state.forget(self.side, id);
            }
            Frame::Stream(id, items) => {
                for item in &items {
                    if let Item::Data(data) = item {
                        end.received_bytes += data.len() as u64;
                    }
                }
                for (unaccepted, announced) in end.unaccepted.iter().zip(&mut end.announced) {
                    if id > *announced && unaccepted.binary_search(&id).is_ok() {
                        *announced = id;
                        self.wire.changed[self.side].notify_waiters();
                    }
                }
                let Some(pipe) = state.pipes.get_mut(&id).filter(|it| !it.is_discarded) else {
                    return;
                };
                for item in items {
                    if matches!(item, Item::Reset(_)) {
                        pipe.arrived.clear();
                    }
                    if !matches!(item, Item::Data(_)) {
                        self.send(Frame::Settle(id, None));
                    }
                    pipe.arrived.push_back(item);
                }
                wake(&mut pipe.reader);
            }
        }
    }

    /// Sends a keep-alive, which also carries the held frames, and checks the idle timeout.
    pub(super) fn tick(self) {
        let mut state = self.lock();
        let end = &mut state.ends[self.side];
        let interval = end.keep_alive.unwrap_or(KEEP_ALIVE);
        end.silence += interval;
        let is_over = end.silence > end.timeout.unwrap_or(TIMEOUT).saturating_add(interval)
            || end.ended.is_some();
        drop(state);
        if is_over {
            self.end(Ended::TimedOut);
            return;
        }
        if !self.is_paused() {
            self.send(Frame::Ping);
        }
        self.at(Instant::now() + interval, Self::tick);
    }

    /// Receives the frames that have arrived while the process was frozen.
    pub(super) fn resume(&self) {
        if !self.is_blocked() {
            let held = mem::take(&mut self.lock().ends[self.side].held);
            held.into_iter().for_each(|it| self.receive(it));
        }
    }

    fn is_blocked(&self) -> bool {
        let (from, to) = (&self.wire.processes[1 - self.side], self.process());
        to.world.route(from.host, to.host, |it| it.is_blocked)
    }

    fn is_paused(&self) -> bool {
        self.wire.protocol == Protocol::Quic && self.process().is_frozen()
    }

    fn at(&self, time: Instant, event: impl FnOnce(Self) + Send + 'static) {
        let this = self.clone();
        self.process().world.at(time, || event(this));
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.wire.state)
    }
}

impl State {
    /// Returns bytes to the windows of the side that writes the stream.
    pub(super) fn credit(&mut self, writer: usize, id: u64, bytes: usize) {
        if let Some(pipe) = self.pipes.get_mut(&id) {
            let (bytes, end) = (bytes.min(pipe.unread_bytes), &mut self.ends[writer]);
            pipe.unread_bytes -= bytes;
            end.unread_bytes -= bytes;
            end.unblock();
            wake(&mut pipe.writer);
        }
    }

    /// Removes a stream that neither side needs.
    pub(super) fn forget(&mut self, writer: usize, id: u64) {
        if self
            .pipes
            .get(&id)
            .is_some_and(|it| it.is_settled && it.dropped_halves == 2)
        {
            self.credit(writer, id, usize::MAX);
            self.pipes.remove(&id);
            self.ends[1 - writer].unblock();
        }
    }
}

impl End {
    fn unblock(&mut self) {
        self.blocked.drain(..).for_each(Waker::wake);
    }
}

impl Pipe {
    /// Takes unsent items with at most this number of bytes, and returns them with their size.
    fn take(&mut self, max_bytes: usize) -> (Vec<Item>, usize) {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes
            && let Some(mut item) = self.unsent.pop_front()
        {
            if let Item::Data(data) = &mut item {
                if data.len() > max_bytes - bytes {
                    self.unsent
                        .push_front(Item::Data(data.split_off(max_bytes - bytes)));
                }
                bytes += data.len();
            }
            items.push(item);
        }
        (items, bytes)
    }
}

pub(super) fn wait<T>(waker: &mut Option<Waker>, cx: &Context<'_>) -> Poll<T> {
    *waker = Some(cx.waker().clone());
    Poll::Pending
}

fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

/// Adds up to a quarter, so that frames of different streams overtake each other.
fn jittered(delay: Duration) -> Duration {
    delay + Duration::from_millis(random_u64() % (delay.as_millis() as u64 / 4 + 1))
}

/// Id of the stream that a TCP client writes. The server writes the next one.
pub(super) const TCP_STREAM: u64 = 0;

/// These times are those that the transports set on real connections.
const KEEP_ALIVE: Duration = Duration::from_millis(1100);
const TIMEOUT: Duration = Duration::from_secs(75);
