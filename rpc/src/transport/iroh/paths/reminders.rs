//! [`Reminders`]: makes iroh reconsider the paths of a connection.
//!
//! iroh opens, selects and closes all paths. But it selects only when a path or a connection is added or
//! removed, and it tries a lost direct path once a minute (`remote_state.rs` of iroh 1.7).
//!
//! A connection can also lose its path through a working relay. noq acknowledges only on the selected
//! path, and sends no keep-alives on a path that receives. While only one side selects the relay, that
//! side hears nothing there, and abandons the path after 30 seconds. iroh opens it again only when the
//! client selects the relay on another connection.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use iroh::{TransportAddr, endpoint::Connection};
use tokio_util::task::AbortOnDropHandle;

use super::bypass::bypass;
use crate::platform::{Instant, sleep, spawn, timeout};
use crate::transport::iroh::{
    congestion::{make_room, prefers_relay, shun},
    handle::{Dial, EndpointHandle},
};

#[derive(Debug, Default)]
pub(crate) struct Reminders {
    /// Address of the last direct path that was selected.
    direct: Option<SocketAddr>,
    bypass: Option<AbortOnDropHandle<()>>,
    /// Whether the connection has ever had a path through a relay.
    had_relay: bool,
    /// Time until which this client avoids its direct paths in order to get that path back.
    shuns_until: Option<Instant>,
    /// Number of the server's requests for a selection that were handled.
    requests: u64,
    /// Number of reminders without the expected effect.
    attempts: u32,
    last: Option<Instant>,
}

impl Reminders {
    /// Checks the paths, about once a second. Returns whether the selected one is too narrow for QUIC.
    pub(crate) fn check(
        &mut self,
        connection: &Connection,
        dialled: Option<(&EndpointHandle, &Dial)>,
        is_silent: bool,
    ) -> bool {
        let paths = connection.paths();
        let Some(selected) = paths.iter().max_by_key(|it| it.is_selected()) else {
            return false;
        };
        let is_direct = paths.iter().any(|it| it.is_ip());
        self.bypass.take_if(|it| it.is_finished());
        match (selected.remote_addr(), self.direct, dialled) {
            (TransportAddr::Ip(address), ..) => self.direct = Some(*address),
            (TransportAddr::Relay(relay), Some(direct), Some((endpoint, _)))
                if is_silent && !is_direct && self.bypass.is_none() =>
            {
                let task = bypass(endpoint.clone(), connection.clone(), direct, relay.clone());
                self.bypass = Some(AbortOnDropHandle::new(spawn(task)));
            }
            _ => {}
        }
        let has_relay = paths.iter().any(|it| it.is_relay());
        self.had_relay |= has_relay;
        if is_direct && !is_silent && self.had_relay {
            let requests = dialled.map_or(0, |_| connection.stats().frame_rx.datagram);
            // During a download, only the server knows that the direct path is slow.
            if !has_relay && requests != self.requests {
                self.shuns_until = Some(Instant::now() + 3 * PAUSE);
            }
            if self.shuns_until.is_some() {
                self.shuns_until
                    .take_if(|it| has_relay || *it <= Instant::now());
                let controllers = paths
                    .iter()
                    .filter_map(|it| connection.congestion_state(it.id()));
                controllers.for_each(|it| shun(it, self.shuns_until.is_some()));
            }
            let rates = paths
                .iter()
                .map(|it| (it.is_relay(), it.stats().bandwidth_estimate));
            let is_wrong =
                cfg!(feature = "relay-fallback") && prefers_relay(rates) != selected.is_relay();
            self.select(connection, dialled, requests, is_wrong);
        }
        selected.stats().bandwidth_estimate == Some(0)
    }

    /// Opens a short connection, after which both sides select again. A server asks for it with a datagram.
    fn select(
        &mut self,
        connection: &Connection,
        dialled: Option<(&EndpointHandle, &Dial)>,
        requests: u64,
        is_wrong: bool,
    ) {
        if !is_wrong {
            self.attempts = 0;
        }
        // An endpoint of the program may have another rule, so the pauses grow.
        let pause = PAUSE * (1 << (self.attempts / 3).min(10));
        if !is_wrong && requests == self.requests
            || self.last.is_some_and(|it| it.elapsed() < pause)
        {
            return;
        }
        (self.requests, self.attempts, self.last) =
            (requests, self.attempts + 1, Some(Instant::now()));
        let peer = connection.remote_id();
        tracing::debug!(%peer, "another path may be faster");
        // iroh sends the handshake only on the selected path.
        let paths = connection.paths();
        let direct = paths.iter().find(|it| it.is_selected() && it.is_ip());
        if let Some(controller) = direct.and_then(|it| connection.congestion_state(it.id())) {
            make_room(controller, PAUSE * 3 / 2);
        }
        match dialled.map(|(endpoint, dial)| (endpoint.clone(), dial.clone())) {
            None => _ = connection.send_datagram(Bytes::from_static(&[0])),
            Some((endpoint, dial)) => {
                _ = spawn(async move {
                    let _connection = timeout(3 * PAUSE, endpoint.dial(peer.into(), &dial)).await;
                    // The server completes its handshake later.
                    sleep(PAUSE).await;
                })
            }
        }
    }
}

const PAUSE: Duration = Duration::from_secs(3);
