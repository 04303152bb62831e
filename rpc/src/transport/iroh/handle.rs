//! [`EndpointHandle`]: keeps an endpoint open for its connectors and connections.

use std::{
    collections::HashMap,
    mem::{self, DropGuard},
    net::Ipv4Addr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{ConnectError, ConnectOptions, Connection},
};
use tokio::sync::mpsc;

use super::{config::ALPN, congestion::Distance, error::is_refusal};
use crate::platform::{Instant, bound_sockets, lock, random_u64, sleep, sleep_until, spawn};

/// Handle of an endpoint that belongs either to the user or to this crate.
#[derive(Clone, Debug)]
pub(crate) struct EndpointHandle {
    shared: Arc<Shared>,
    /// The endpoint is closed when all senders are dropped.
    in_use: Option<mpsc::Sender<()>>,
}

/// The settings of a handshake.
#[derive(Clone, Debug)]
pub(crate) struct Dial {
    pub(super) distance: Distance,
    pub(super) options: ConnectOptions,
    /// Whether a busy server may defer the handshake.
    pub(super) is_patient: bool,
}

#[derive(Debug)]
struct Shared {
    endpoint: Mutex<Endpoint>,
    is_punching: AtomicBool,
    successors: Mutex<Vec<(Connection, Distance)>>,
    /// The hubs that have deferred this agent, how often, and until when.
    deferrals: Mutex<HashMap<EndpointId, (u32, Instant)>>,
}

impl EndpointHandle {
    /// Wraps an endpoint that the user closes.
    pub(crate) fn borrowed(endpoint: Endpoint) -> Self {
        Self {
            shared: Arc::new(Shared {
                endpoint: endpoint.into(),
                is_punching: false.into(),
                successors: Mutex::default(),
                deferrals: Mutex::default(),
            }),
            in_use: None,
        }
    }

    /// Wraps an endpoint that is closed after its last handle was dropped, or when `replacement`
    /// returns another one.
    pub(crate) fn owned<F>(
        endpoint: Endpoint,
        replacement: impl Fn(Endpoint) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Endpoint> + Send,
    {
        let (in_use, mut unused) = mpsc::channel(1);
        let last = DropGuard::new(Self::borrowed(endpoint), |last| {
            // iroh logs an error if an open endpoint is dropped, and closing needs the runtime. If the runtime ends first, as at the end of
            // `main`, the endpoint is leaked, and the operating system closes its sockets with the process.
            let endpoint = last.current();
            if !endpoint.is_closed() {
                mem::forget(endpoint);
            }
        });
        let shared = Arc::clone(&last.shared);
        spawn(async move {
            loop {
                let new = select! {
                    _ = unused.recv() => break,
                    new = replacement(last.current()) => new,
                };
                let old = mem::replace(&mut *lock(&last.shared.endpoint), new);
                spawn(async move { old.close().await });
            }
            last.current().close().await;
            drop(last);
        });
        Self {
            shared,
            in_use: Some(in_use),
        }
    }

    pub(crate) fn current(&self) -> Endpoint {
        lock(&self.shared.endpoint).clone()
    }

    /// Returns whether the runtime of an own endpoint has ended. The endpoint is useless then.
    pub(super) fn is_orphaned(&self) -> bool {
        self.in_use.as_ref().is_some_and(mpsc::Sender::is_closed)
    }

    /// Makes one handshake, once the server's last deferral has passed.
    pub(super) async fn dial(
        &self,
        to: EndpointAddr,
        dial: &Dial,
    ) -> Result<Connection, ConnectError> {
        let (peer, deferrals) = (to.id, &self.shared.deferrals);
        let deferral = lock(deferrals)
            .get(&peer)
            .copied()
            .filter(|_| dial.is_patient);
        if let Some((_, until)) = deferral {
            sleep_until(until).await;
        }
        let connecting = self
            .current()
            .connect_with_opts(to, ALPN, dial.options.clone())
            .await?;
        let result = connecting.await.map_err(ConnectError::from);
        if dial.is_patient && result.as_ref().is_err_and(is_refusal) {
            let count = deferral.map_or(1, |it| it.0.saturating_add(1));
            lock(deferrals).insert(peer, (count, Instant::now() + deferral_time(count)));
        } else {
            lock(deferrals).remove(&peer);
        }
        result
    }

    /// Makes iroh try direct paths now. It has no function for that, but does it for each new own address.
    pub(super) fn punch_holes(&self) {
        let (endpoint, shared) = (self.current(), Arc::clone(&self.shared));
        let Some(port) = bound_sockets(&endpoint).first().map(|it| it.port()) else {
            return;
        };
        if shared.is_punching.swap(true, Relaxed) {
            return;
        }
        spawn(async move {
            // No packet to this address leaves a host, and programs do not announce it themselves.
            let address = (Ipv4Addr::new(127, 255, 255, 254), port).into();
            endpoint.add_external_addr(address).await;
            sleep(PUNCH_INTERVAL / 20).await;
            endpoint.remove_external_addr(&address).await;
            drop(endpoint);
            sleep(PUNCH_INTERVAL).await;
            shared.is_punching.store(false, Relaxed);
        });
    }

    pub(super) fn is_deferred_by(&self, peer: EndpointId) -> bool {
        lock(&self.shared.deferrals)
            .get(&peer)
            .is_some_and(|it| it.1 > Instant::now())
    }

    /// Keeps the connection that has proved the restart of a server for the next attempt to connect.
    /// A hub would otherwise have two handshakes with each of its agents.
    pub(super) fn keep_successor(&self, connection: Connection, distance: Distance) {
        let (this, peer) = (self.clone(), connection.remote_id());
        lock(&self.shared.successors).push((connection, distance));
        spawn(async move {
            sleep(SUCCESSOR_TIME).await;
            this.take_successor(peer);
        });
    }

    pub(super) fn take_successor(&self, peer: EndpointId) -> Option<(Connection, Distance)> {
        let mut all = lock(&self.shared.successors);
        let at = all.iter().position(|it| it.0.remote_id() == peer)?;
        Some(all.remove(at)).filter(|it| it.0.close_reason().is_none())
    }
}

/// An attempt of iroh sends probes for longer than this.
const PUNCH_INTERVAL: Duration = Duration::from_secs(5);

const SUCCESSOR_TIME: Duration = Duration::from_secs(2);

/// Returns a random pause. Unlike a back-off, it can be very short, so that the hub is never idle.
fn deferral_time(count: u32) -> Duration {
    let longest_ms = if count == 1 { 5000 } else { 20_000 };
    Duration::from_millis(random_u64() % longest_ms)
}
