//! Implements [`Link`] for iroh connections, and the stream traits for their streams.

use std::{
    future::{Future, pending},
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Mutex, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use iroh::{
    TransportAddr,
    endpoint::{
        Connection, ConnectionError, PathId, ReadError, RecvStream, SendStream, VarInt, WriteError,
    },
};
use tokio::sync::Semaphore;

use super::{
    config::{
        CONNECTION_WINDOW_BYTES, FAR_STREAM_WINDOW_BYTES, IDLE_TIMEOUT, KEEP_ALIVE, LANE_STREAMS,
        ROAMING_TIMEOUT, STREAM_WINDOW_BYTES,
    },
    congestion::Distance,
    error::is_answer,
    handle::{Dial, EndpointHandle},
    paths::Reminders,
    port,
    quic::{Quic, explain_end},
};
use crate::{
    call::{Peer, connection::NetworkPath},
    platform::{Handle, IS_BROWSER, Instant, lock, page_hidden, sleep, spawn, timeout},
    server::peers::Traffic,
    transport::link::{
        Broken, CloseCode, DEFAULT_MAX_CALLS, Link, MAX_UNREAD_STREAMS, Packets, Pulse, RecvHalf,
        Route, SendHalf, StreamCode, Windows,
    },
};

/// Time for which the endpoint of a closed connection is kept alive, so that the close frame is sent.
const CLOSE_LINGER: Duration = Duration::from_millis(500);

/// Maximum number of streams that a server may open. The limit is needed because QUIC reserves memory for each permitted stream.
const MAX_UNI_STREAMS: u32 = 16_384;

/// Maximum number of silent clients whose ports this process checks at the same time.
const MAX_CLIENT_CHECKS: usize = 64;

/// Bytes of each packet that are not frames: flags, connection id, number and authentication tag.
const MIN_HEADER_BYTES: u64 = 1 + 8 + 1 + 16;

/// QUIC connection of an iroh endpoint.
#[derive(Clone, Debug)]
#[allow(unnameable_types, reason = "programs name `IrohConnection`")]
pub struct IrohLink {
    connection: Connection,
    /// Endpoint that dialled the connection. Its connections are lost when its last handle is dropped.
    endpoint: Option<EndpointHandle>,
    /// Maximum silence of the peer, if configured.
    max_silence: Option<Duration>,
    stream_window_bytes: u32,
    /// Whether this side has dialled the peer at its addresses alone, or the peer has dialled from a private
    /// address. Any socket of this machine can then reach the peer, without a hole in a NAT.
    is_direct: bool,
    /// Whether this handle carries the calls of the side that has accepted the connection.
    is_reversed: bool,
    keep_alive: Duration,
    shared: Arc<Shared>,
}

/// State that both directions of calls share.
#[derive(Debug)]
struct Shared {
    /// Receive windows of the forward and the reverse calls. The connection has their sum, so that
    /// neither direction can block the other.
    /// The third part is the room for further unread uploads, and the fourth has a byte for each probe.
    windows: Mutex<[u64; 4]>,
    reminders: Mutex<Reminders>,
    /// Reason with which this side has closed the connection.
    closed_for: OnceLock<String>,
    /// Settings with which this side has dialled.
    dialled: Option<Dial>,
}

impl Shared {
    fn new(dialled: Option<Dial>) -> Self {
        Self {
            windows: Mutex::new([CONNECTION_WINDOW_BYTES.into(), 0, 0, 0]),
            reminders: Mutex::default(),
            closed_for: OnceLock::new(),
            dialled,
        }
    }
}

impl IrohLink {
    pub(super) fn dialled(
        connection: Connection,
        endpoint: EndpointHandle,
        is_direct: bool,
        dial: Dial,
    ) -> Self {
        set_windows(&connection);
        allow_streams(&connection, None);
        if IS_BROWSER {
            // A relay does not tell the server that a page has gone.
            let connection = connection.weak_handle();
            spawn(async move {
                select! {
                    _ = connection.closed() => {}
                    () = page_hidden() => if let Some(connection) = connection.upgrade() {
                        connection.close((CloseCode::Done as u32).into(), b"the page was closed");
                    },
                }
            });
        }
        Self {
            connection,
            endpoint: Some(endpoint),
            max_silence: Some(IDLE_TIMEOUT),
            stream_window_bytes: match dial.distance {
                Distance::Near => STREAM_WINDOW_BYTES,
                Distance::Far => FAR_STREAM_WINDOW_BYTES,
            },
            is_direct,
            is_reversed: false,
            keep_alive: KEEP_ALIVE,
            shared: Arc::new(Shared::new(Some(dial))),
        }
    }

    /// Wraps an accepted connection, and leaves its settings unchanged.
    pub(super) fn accepted(connection: Connection) -> Self {
        // iroh may later select a public address of the same host.
        let is_direct =
            Self::direct_path(&connection).is_some_and(|(from, _)| port::is_local(from.ip()));
        Self {
            connection,
            endpoint: None,
            max_silence: None,
            // The client may be far.
            stream_window_bytes: FAR_STREAM_WINDOW_BYTES,
            is_direct,
            is_reversed: false,
            keep_alive: KEEP_ALIVE,
            shared: Arc::new(Shared::new(None)),
        }
    }

    /// Returns the current address of the peer and its round trip, unless the peer is reached through a relay.
    pub(super) fn direct_path(connection: &Connection) -> Option<(SocketAddr, Duration)> {
        if IS_BROWSER {
            return None;
        }
        let paths = connection.paths();
        let mut paths: Vec<_> = paths.iter().collect();
        paths.sort_by_key(|path| !path.is_selected());
        paths.iter().find_map(|path| match path.remote_addr() {
            TransportAddr::Ip(address) => Some((*address, path.rtt())),
            _ => None,
        })
    }

    fn set_window(&self, part: usize, bytes: usize) {
        let mut windows = lock(&self.shared.windows);
        windows[part] = bytes as u64;
        self.connection
            .set_receive_window(VarInt::from_u64(windows.iter().sum()).unwrap_or(VarInt::MAX));
    }

    /// Returns the underlying connection, with its paths, round-trip times and counters.
    #[must_use]
    pub fn connection(&self) -> &Connection {
        &self.connection
    }
}

impl Quic for IrohLink {
    fn serving(self, max_calls: u32, max_silence: Option<Duration>) -> Self {
        set_windows(&self.connection);
        allow_streams(&self.connection, Some(max_calls));
        Self {
            max_silence,
            ..self
        }
    }

    fn reversed(&self, max_calls: Option<u32>) -> Self {
        allow_streams(&self.connection, max_calls);
        let reversed = Self {
            is_reversed: true,
            ..self.clone()
        };
        reversed.make_room(0);
        reversed
    }

    fn close_with(&self, code: u32, reason: &str) {
        self.shared.closed_for.get_or_init(|| reason.to_owned());
        self.connection
            .close(VarInt::from_u32(code), reason.as_bytes());
    }

    fn kept_alive(self, keep_alive: Duration) -> Self {
        Self { keep_alive, ..self }
    }

    fn traffic(&self) -> Traffic {
        let stats = self.connection.stats();
        Traffic {
            path: Some(self.network_path()),
            round_trip: self
                .connection
                .paths()
                .iter()
                .max_by_key(|it| it.is_selected())
                .map(|it| it.rtt()),
            received_bytes: stats.udp_rx.bytes,
            sent_bytes: stats.udp_tx.bytes,
        }
    }

    fn end_reason(&self) -> String {
        match (self.connection.close_reason(), self.shared.closed_for.get()) {
            (None | Some(ConnectionError::LocallyClosed), Some(reason)) => reason.clone(),
            (None | Some(ConnectionError::LocallyClosed), None) => {
                "this side closed the connection".to_owned()
            }
            (Some(error), _) => explain_end(&broken(error), self.endpoint.is_none()),
        }
    }
}

impl Link for IrohLink {
    type Send = SendStream;
    type Recv = RecvStream;

    async fn open_bi(&self) -> Result<(SendStream, RecvStream), Broken> {
        self.connection.open_bi().await.map_err(broken)
    }

    async fn open_uni(&self) -> Result<SendStream, Broken> {
        self.connection.open_uni().await.map_err(broken)
    }

    async fn accept_bi(&self) -> Result<(SendStream, RecvStream), Broken> {
        self.connection.accept_bi().await.map_err(broken)
    }

    async fn accept_uni(&self) -> Result<RecvStream, Broken> {
        self.connection.accept_uni().await.map_err(broken)
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.close_with(code as u32, reason);
        // An endpoint whose last handle is dropped sends nothing more. The peer would then notice the end of the connection only by its
        // idle timeout.
        if let Some(endpoint) = self.endpoint.clone()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                sleep(CLOSE_LINGER).await;
                drop(endpoint);
            });
        }
    }

    async fn close_sent(&self) {
        // iroh has no event for this, short of closing the whole endpoint.
        let sent = async {
            loop {
                sleep(Duration::from_millis(1)).await;
                if self.connection.stats().frame_tx.connection_close > 0 {
                    break;
                }
            }
        };
        let _ = timeout(CLOSE_LINGER, sent).await;
    }

    async fn closed(&self) -> Broken {
        match (self.connection.closed().await, self.shared.closed_for.get()) {
            (ConnectionError::LocallyClosed, Some(reason)) => {
                Broken::Lost(format!("this side closed it: {reason}"))
            }
            (error, _) => broken(error),
        }
    }

    fn peer(&self) -> Peer {
        Peer::Key(*self.connection.remote_id().as_bytes())
    }
}

impl Windows for IrohLink {
    fn make_room(&self, streams: usize) {
        let mut bytes = streams.saturating_mul(self.stream_window_bytes as usize);
        let serves = self.endpoint.is_some() == self.is_reversed;
        if serves {
            // A far caller may not make this side hold more bytes than a near one.
            bytes = bytes.min(MAX_UNREAD_STREAMS * STREAM_WINDOW_BYTES as usize);
        } else {
            // QUIC announces room only when an eighth of the window is free.
            bytes = bytes.saturating_add(bytes / 7);
        }
        self.set_window(
            self.is_reversed.into(),
            bytes.saturating_add(CONNECTION_WINDOW_BYTES as usize),
        );
    }

    fn widen(&self, bytes: usize) {
        self.set_window(2, bytes);
    }

    fn payload_bytes(&self) -> (u64, u64) {
        let stats = self.connection.stats();
        [stats.udp_tx, stats.udp_rx]
            .map(|it| it.bytes.saturating_sub(it.datagrams * MIN_HEADER_BYTES))
            .into()
    }

    fn stream_window_bytes(&self) -> usize {
        self.stream_window_bytes as usize
    }

    fn allow_uni_streams(&self, streams: u32) {
        let streams = streams.clamp(DEFAULT_MAX_CALLS, MAX_UNI_STREAMS);
        self.connection
            .set_max_concurrent_uni_streams(VarInt::from_u32(streams));
    }
}

impl Pulse for IrohLink {
    fn probe(&self) -> bool {
        // iroh does not offer the PING of QUIC, but announces every growth of the window.
        let probes = lock(&self.shared.windows)[3];
        self.set_window(3, probes as usize + 1);
        true
    }

    fn packets(&self) -> Packets {
        let stats = self.connection.stats();
        Packets {
            sent: stats.sent_packets,
            lost: stats.lost_packets,
            received: stats.udp_rx.datagrams,
        }
    }

    fn acknowledged(&self) -> u64 {
        let frames = self.connection.stats().frame_rx;
        frames.acks + frames.path_acks
    }

    fn network_changes(&self) -> u64 {
        let endpoint = self.endpoint.as_ref();
        endpoint.map_or(0, |it| {
            it.current().metrics().socket.actor_link_change.get()
        })
    }

    fn keep_alive(&self) -> Duration {
        self.keep_alive
    }

    fn max_silence(&self) -> Option<Duration> {
        Some(self.max_silence.unwrap_or(ROAMING_TIMEOUT))
    }

    async fn is_gone(&self) -> bool {
        let Some((address, _)) = Self::direct_path(&self.connection) else {
            return false;
        };
        let must_wait = match &self.endpoint {
            Some(endpoint) => endpoint.is_deferred_by(self.connection.remote_id()),
            None => self.max_silence.is_some(),
        };
        if must_wait {
            return false;
        }
        let has_relay = self.connection.paths().iter().any(|path| path.is_relay());
        // A client on the internet is usually behind NAT.
        let may_ask = self.is_direct || self.endpoint.is_none() && port::is_local(address.ip());
        let is_proof = may_ask && !has_relay || port::is_own(address);
        // Each check takes a socket, and all clients of a server can fall silent at once.
        static CHECKS: Semaphore = Semaphore::const_new(MAX_CLIENT_CHECKS);
        let place = self.endpoint.is_none().then(|| CHECKS.try_acquire());
        // All agents of a hub ask at the same time, and would overflow the socket of its successor.
        let probes = if self.shared.dialled.as_ref().is_some_and(|it| it.is_patient) {
            1
        } else {
            port::PROBES
        };
        is_proof
            && place.as_ref().is_none_or(Result::is_ok)
            && port::is_closed(address, probes).await
    }

    /// iroh derives no key for stateless resets from the identity, so a restarted server ignores the
    /// packets of old connections.
    async fn restarted(&self) {
        let (Some(handle), Some(dial)) = (&self.endpoint, &self.shared.dialled) else {
            return pending().await;
        };
        let began = Instant::now();
        loop {
            let peer = self.connection.remote_id();
            let mut new = handle.dial(peer.into(), dial).await;
            // iroh keeps packets while it has no relay, so the round trip can include the outage.
            let was_held_up = |it: &Connection| {
                Self::direct_path(it).is_none() && it.rtt(PathId::ZERO) > Some(KEEP_ALIVE)
            };
            if new.as_ref().is_ok_and(was_held_up) {
                new = handle.dial(peer.into(), dial).await;
            }
            let round_trip = match &new {
                Ok(new) => Some(new.rtt(PathId::ZERO).unwrap_or_default()),
                Err(error) => is_answer(error).then_some(Duration::ZERO),
            };
            // A server that knows the connection sends keep-alives on it. After a long outage, the
            // back-off of QUIC can delay those of an endpoint with other settings.
            let received = self.packets().received;
            // A page has only the path through its relay, on which QUIC repeats packets every two seconds.
            let back_off = (began.elapsed() / 2).min(if IS_BROWSER {
                Duration::from_secs(3)
            } else {
                Duration::MAX
            });
            sleep(self.keep_alive * 3 / 2 + round_trip.unwrap_or_default() * 4 + back_off).await;
            if dial.is_patient && new.is_err() {
                // A hub that defers handshakes may also be losing packets.
                sleep(IDLE_TIMEOUT).await;
            }
            if round_trip.is_some() && self.packets().received == received {
                new.into_iter()
                    .for_each(|it| handle.keep_successor(it, dial.distance));
                return;
            }
        }
    }
}

impl Route for IrohLink {
    fn check_path(&self, is_silent: bool) -> bool {
        let dialled = self.endpoint.as_ref().zip(self.shared.dialled.as_ref());
        !IS_BROWSER && lock(&self.shared.reminders).check(&self.connection, dialled, is_silent)
    }

    fn network_path(&self) -> NetworkPath {
        let paths = self.connection.paths();
        let selected = paths.iter().max_by_key(|path| path.is_selected());
        match selected.as_ref().map(|path| path.remote_addr()) {
            Some(TransportAddr::Ip(address)) => NetworkPath::Direct(*address),
            Some(TransportAddr::Relay(relay)) => {
                NetworkPath::Relay(relay.origin().ascii_serialization())
            }
            _ => NetworkPath::Other,
        }
    }

    async fn watch_path(&self, changed: impl Fn() + Send) {
        let mut paths = self.connection.paths_stream();
        while paths.next().await.is_some() {
            changed();
        }
    }
}

impl SendHalf for SendStream {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        // Writing is cancel safe, so that each poll can create a new future.
        pin!(self.write_many_chunks(chunks))
            .poll(cx)
            .map(|written| match written {
                Ok(_) => Ok(()),
                Err(WriteError::Stopped(code)) => Err(Broken::Stream(code.into_inner())),
                Err(WriteError::ConnectionLost(error)) => Err(broken(error)),
                Err(error) => Err(Broken::Lost(error.to_string())),
            })
    }

    fn set_priority(&mut self, priority: i32) {
        // Setting the priority fails on a closed stream, which does not need one.
        let _ = Self::set_priority(self, priority);
    }

    fn finish(&mut self) {
        let _ = Self::finish(self);
    }

    fn reset(&mut self, code: StreamCode) {
        let _ = Self::reset(self, VarInt::from_u32(code as u32));
    }

    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        let stopped = Self::stopped(self);
        async move {
            let _ = stopped.await;
        }
    }
}

impl RecvHalf for RecvStream {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>> {
        // Reading is cancel safe as well.
        pin!(self.read_many_chunks(chunks))
            .poll(cx)
            .map(|read| match read {
                Ok(count) => Ok(count.unwrap_or(0)),
                Err(ReadError::Reset(code)) => Err(Broken::Stream(code.into_inner())),
                Err(ReadError::ConnectionLost(error)) => Err(broken(error)),
                Err(error) => Err(Broken::Lost(error.to_string())),
            })
    }

    fn stop(&mut self, code: StreamCode) {
        let _ = Self::stop(self, VarInt::from_u32(code as u32));
    }
}

/// Sets the windows of [`transport_config`](super::transport_config), regardless of the settings of the endpoint. The callers set the
/// numbers of streams for the same reason: iroh allows a hundred streams by default. If all of them stayed open, they would block other
/// calls, and also the lane on which a client checks whether its server is alive.
fn set_windows(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES));
}

/// Lets the peer open the streams of `max_calls` calls. With `None`, this side calls, and the peer
/// opens a stream for each response that is too large for a lane.
fn allow_streams(connection: &Connection, max_calls: Option<u32>) {
    match max_calls.map(|calls| calls.saturating_add(LANE_STREAMS)) {
        Some(streams) => connection.set_max_concurrent_bi_streams(streams.into()),
        None => connection.set_max_concurrent_uni_streams(DEFAULT_MAX_CALLS.into()),
    }
}

fn broken(error: ConnectionError) -> Broken {
    match error {
        ConnectionError::ApplicationClosed(close) => Broken::Closed(
            close.error_code.into_inner(),
            String::from_utf8_lossy(&close.reason).into_owned(),
        ),
        ConnectionError::LocallyClosed => Broken::Lost("this side closed it".to_owned()),
        ConnectionError::TimedOut => {
            Broken::Lost("timed out; a longer `max_silence` must be set on both sides".to_owned())
        }
        error => Broken::Lost(error.to_string()),
    }
}
