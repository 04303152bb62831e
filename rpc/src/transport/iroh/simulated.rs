//! Replaces the endpoints and connections of iroh in a simulation.

use std::{
    future::pending,
    mem,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use iroh::EndpointId;

use super::{
    accept::IrohServer,
    config::{
        CONNECTION_WINDOW_BYTES, IDLE_TIMEOUT, KEEP_ALIVE, LANE_STREAMS, ROAMING_TIMEOUT,
        STREAM_WINDOW_BYTES,
    },
    connect::{CONNECT_TIMEOUT, OUTAGE_TIMEOUT, Offer},
    network::NetworkConfig,
    peer::IrohPeer,
    quic::{Quic, explain_end},
};
use crate::{
    call::{Connect, Peer, connection::NetworkPath},
    message::{Result, Status},
    platform::{
        Instant,
        simulated::{
            Ended, Listening, Network, Process, Protocol, Reader, Refused, Socket, Writer,
        },
        sleep, spawn,
        text::no_answer,
        timeout,
    },
    server::peers::Traffic,
    transport::link::{
        Broken, CloseCode, Connection, DEFAULT_MAX_CALLS, Link, LivenessConfig, Packets, Pulse,
        RecvHalf, Route, SendHalf, StreamCode, Windows,
    },
};

/// Dials peers with the timeouts of [`IrohConnector`](super::IrohConnector).
#[derive(Clone, Debug)]
pub(crate) struct SimulatedConnector {
    pub(crate) process: Arc<Process>,
    pub(crate) key: EndpointId,
    pub(crate) liveness: LivenessConfig,
    pub(crate) offer: Option<Offer>,
}

impl Connect for SimulatedConnector {
    type Peer = IrohPeer;
    type Connection = Connection<SimulatedLink>;

    async fn connect(&self, peer: &IrohPeer) -> Result<Connection<SimulatedLink>> {
        let limit = match self.offer {
            Some(_) => CONNECT_TIMEOUT * 2,
            None => self.liveness.timeout.clamp(CONNECT_TIMEOUT, OUTAGE_TIMEOUT),
        };
        let opened = timeout(limit - limit / 100, self.open(peer)).await;
        let link = opened
            .unwrap_or_else(|_| Err(no_answer(limit)))
            .map_err(|why| {
                Status::unavailable(format!("cannot reach {peer}: {why}")).with_not_accepted()
            })?;
        link.socket()
            .set_timeout(self.liveness.timeout.max(ROAMING_TIMEOUT));
        let link = link.kept_alive(self.liveness.keep_alive());
        let credential = crate::transport::link::Credential::new(&link, peer.secret).await;
        let connection = {
            let _entered = self.process.enter();
            let Some(offer) = &self.offer else {
                return Ok(Connection::presenting(link, self.liveness, credential));
            };
            offer.server.offered_to(&link.peer()).dialled(
                (link, credential),
                self.liveness,
                &offer.terms,
            )
        };
        connection.hello().await.map(|()| connection)
    }

    async fn closed(connection: &Self::Connection) -> Status {
        connection.unfit().await
    }

    fn max_calls(connection: &Self::Connection) -> usize {
        connection.max_calls()
    }

    fn is_silent(connection: &Self::Connection) -> bool {
        connection.is_silent()
    }
}

impl SimulatedConnector {
    pub(crate) fn new(
        process: Arc<Process>,
        key: EndpointId,
        network: Option<&NetworkConfig>,
    ) -> Self {
        let liveness = network
            .and_then(|network| network.liveness)
            .unwrap_or_default();
        Self {
            process,
            key,
            liveness,
            offer: None,
        }
    }

    async fn open(&self, peer: &IrohPeer) -> Result<SimulatedLink, String> {
        let (began, keys) = (
            Instant::now(),
            [self.key, peer.id()].map(|it| *it.as_bytes()),
        );
        if self.key == peer.id() {
            return Err("this is the caller's own key".to_owned());
        }
        loop {
            let known = peer.address().ip_addrs().next().copied();
            let address = known.or_else(|| Network::of(&self.process.world).find(keys[1]));
            let opened = match address {
                Some(address) => self.process.connect(Protocol::Quic, address, keys).await,
                None => Err(Refused::ClosedPort),
            };
            match opened {
                Ok(socket) => return Ok(SimulatedLink::new(socket, Some(keys[0]), keys[1])),
                Err(Refused::OtherKey) => {
                    return Err("another key answers at this address".to_owned());
                }
                Err(Refused::NotAccepting) => {
                    return Err(
                        "the peer refused the connection; it may be shutting down".to_owned()
                    );
                }
                Err(Refused::ClosedPort)
                    if self.offer.is_none() && began.elapsed() >= CONNECT_TIMEOUT =>
                {
                    return Err(no_answer(CONNECT_TIMEOUT));
                }
                // iroh does not report a closed port, and repeats the handshake.
                Err(Refused::ClosedPort) => sleep(Duration::from_secs(1)).await,
            }
        }
    }
}

impl IrohServer {
    /// Accepts connections until the shutdown begins. Returns the port, which then refuses handshakes.
    pub(crate) async fn accept_simulated(self, mut port: Listening) -> Listening {
        let mut shutdown = pin!(self.shutdown_signal().begun());
        loop {
            let next = select! {
                () = &mut shutdown, if !port.backlog.is_closed() => {
                    port.backlog.close();
                    continue;
                }
                next = port.backlog.recv() => next,
            };
            let (Some((socket, key)), server) = (next, self.clone()) else {
                return port;
            };
            spawn(async move { server.serve(SimulatedLink::new(socket, None, key)).await });
        }
    }
}

/// A simulated connection, which behaves like an [`IrohLink`](super::IrohLink) on a local network.
#[derive(Clone)]
pub(crate) struct SimulatedLink {
    shared: Arc<Shared>,
    max_silence: Option<Duration>,
    is_reversed: bool,
    keep_alive: Duration,
}

struct Shared {
    socket: Socket,
    /// The key of this side, if it has dialled.
    dialler: Option<[u8; 32]>,
    peer: [u8; 32],
    /// Receive windows of the forward and the reverse calls, and the room for further unread uploads.
    windows: [AtomicUsize; 3],
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.socket.close(0, "");
    }
}

impl SimulatedLink {
    fn new(socket: Socket, dialler: Option<[u8; 32]>, peer: [u8; 32]) -> Self {
        let shared = Arc::new(Shared {
            socket,
            dialler,
            peer,
            windows: Default::default(),
        });
        let link = Self {
            shared,
            max_silence: Some(IDLE_TIMEOUT),
            is_reversed: false,
            keep_alive: KEEP_ALIVE,
        };
        link.make_room(0);
        link.allow_calls(DEFAULT_MAX_CALLS);
        link.allow_uni_streams(0);
        link
    }

    fn allow_calls(&self, max: u32) {
        self.socket()
            .allow_streams(true, max.saturating_add(LANE_STREAMS));
    }

    fn set_window(&self, part: usize, bytes: usize) {
        let windows = &self.shared.windows;
        windows[part].store(bytes, Relaxed);
        self.socket()
            .set_window(windows.iter().map(|it| it.load(Relaxed)).sum());
    }

    fn socket(&self) -> &Socket {
        &self.shared.socket
    }

    fn remote(&self) -> SocketAddr {
        self.socket().peer().address()
    }
}

impl Quic for SimulatedLink {
    fn serving(self, max_calls: u32, max_silence: Option<Duration>) -> Self {
        self.allow_calls(max_calls);
        self.socket()
            .set_timeout(max_silence.unwrap_or_default().max(ROAMING_TIMEOUT));
        Self {
            max_silence,
            ..self
        }
    }

    fn reversed(&self, max_calls: Option<u32>) -> Self {
        max_calls.inspect(|it| self.allow_calls(*it));
        let reversed = Self {
            is_reversed: true,
            ..self.clone()
        };
        reversed.make_room(0);
        reversed
    }

    fn close_with(&self, code: u32, reason: &str) {
        self.socket().close(code.into(), reason);
    }

    fn kept_alive(self, keep_alive: Duration) -> Self {
        self.socket().set_keep_alive(keep_alive);
        Self { keep_alive, ..self }
    }

    fn traffic(&self) -> Traffic {
        Traffic {
            path: Some(self.network_path()),
            ..Traffic::default()
        }
    }

    fn end_reason(&self) -> String {
        match self.socket().ended() {
            None => "this side closed the connection".to_owned(),
            Some(Ended::Locally(_, reason)) => reason,
            Some(why) => explain_end(&broken(why), self.shared.dialler.is_none()),
        }
    }
}

impl Link for SimulatedLink {
    type Send = Writer;
    type Recv = Reader;

    async fn open_bi(&self) -> Result<(Writer, Reader), Broken> {
        self.socket().open(true).await.map_err(broken)
    }

    async fn open_uni(&self) -> Result<Writer, Broken> {
        Ok(self.socket().open(false).await.map_err(broken)?.0)
    }

    async fn accept_bi(&self) -> Result<(Writer, Reader), Broken> {
        self.socket().accept(true).await.map_err(broken)
    }

    async fn accept_uni(&self) -> Result<Reader, Broken> {
        Ok(self.socket().accept(false).await.map_err(broken)?.1)
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.close_with(code as u32, reason);
    }

    async fn closed(&self) -> Broken {
        match self.socket().closed().await {
            // As in iroh, the streams do not know this reason.
            Ended::Locally(_, reason) => Broken::Lost(format!("this side closed it: {reason}")),
            why => broken(why),
        }
    }

    fn peer(&self) -> Peer {
        Peer::Key(self.shared.peer)
    }
}

impl Windows for SimulatedLink {
    fn make_room(&self, streams: usize) {
        let bytes = CONNECTION_WINDOW_BYTES as usize + streams * STREAM_WINDOW_BYTES as usize;
        self.set_window(self.is_reversed.into(), bytes);
    }

    fn widen(&self, bytes: usize) {
        self.set_window(2, bytes);
    }

    fn payload_bytes(&self) -> (u64, u64) {
        (
            self.socket().peer().received_bytes(),
            self.socket().received_bytes(),
        )
    }

    fn allow_uni_streams(&self, streams: u32) {
        self.socket()
            .allow_streams(false, streams.max(DEFAULT_MAX_CALLS));
    }
}

impl Pulse for SimulatedLink {
    fn packets(&self) -> Packets {
        Packets {
            received: self.socket().received().0,
            ..Packets::default()
        }
    }

    fn acknowledged(&self) -> u64 {
        self.socket().received().1
    }

    fn keep_alive(&self) -> Duration {
        self.keep_alive
    }

    fn max_silence(&self) -> Option<Duration> {
        Some(self.max_silence.unwrap_or(ROAMING_TIMEOUT))
    }

    async fn is_gone(&self) -> bool {
        (self.shared.dialler.is_some() || self.max_silence.is_none())
            && self.socket().is_peer_gone().await
    }

    async fn restarted(&self) {
        let Some(key) = self.shared.dialler else {
            return pending().await;
        };
        let began = Instant::now();
        loop {
            let new = self
                .socket()
                .process()
                .connect(Protocol::Quic, self.remote(), [key, self.shared.peer])
                .await;
            if new.map(|it| it.close(0, "")) == Err(Refused::ClosedPort) {
                sleep(KEEP_ALIVE).await;
                continue;
            }
            let received = self.packets().received;
            sleep(self.keep_alive * 3 / 2 + began.elapsed() / 2).await;
            if self.packets().received == received {
                return;
            }
        }
    }
}

impl Route for SimulatedLink {
    fn network_path(&self) -> NetworkPath {
        NetworkPath::Direct(self.remote())
    }
}

impl SendHalf for Writer {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        let mut written = Poll::Pending;
        while let Some(first) = chunks.first_mut() {
            if self
                .poll_send(cx, |room| first.split_to(room.min(first.len())))
                .map_err(broken)?
                .is_pending()
            {
                return written;
            }
            written = Poll::Ready(Ok(()));
            if first.is_empty() {
                *chunks = &mut mem::take(chunks)[1..];
            }
        }
        Poll::Ready(Ok(()))
    }

    fn set_priority(&mut self, priority: i32) {
        self.prioritize(priority);
    }

    fn finish(&mut self) {
        self.end();
    }

    fn reset(&mut self, code: StreamCode) {
        self.abort(code as u64);
    }

    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        self.settled()
    }
}

impl RecvHalf for Reader {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>> {
        for (filled, chunk) in chunks.iter_mut().enumerate() {
            match self.poll_receive(cx, MAX_CHUNK_BYTES) {
                Poll::Ready(Ok(Some(data))) => *chunk = data,
                _ if filled > 0 => return Poll::Ready(Ok(filled)),
                end => return end.map_ok(|_| 0).map_err(broken),
            }
        }
        Poll::Ready(Ok(chunks.len()))
    }

    fn stop(&mut self, code: StreamCode) {
        self.discard(code as u64);
    }
}

fn broken(why: Ended) -> Broken {
    match why {
        Ended::Stream(code) => Broken::Stream(code),
        Ended::ByPeer(code, reason) => Broken::Closed(code, reason),
        Ended::Locally(..) => Broken::Lost("this side closed it".to_owned()),
        Ended::Reset => Broken::Lost("reset by peer".to_owned()),
        Ended::TimedOut => Broken::Lost("timed out".to_owned()),
    }
}

/// Size of a jumbo frame. Readers must join the pieces of larger messages, as on a real network.
const MAX_CHUNK_BYTES: usize = 9000;
