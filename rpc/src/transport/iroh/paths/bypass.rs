//! Returns to a direct path after an outage, if the relay does not restore the connection.
//!
//! A working relay must come first. On a new path, noq acknowledges the last packets of the abandoned
//! path again. Their sender takes the outage for a round trip, and waits over three times as long before
//! it repeats the data that it has sent during the outage (`PathDrained` in noq-proto 1.7).

use std::{net::SocketAddr, time::Duration};

use iroh::{RelayUrl, endpoint::Connection};
use tokio::sync::Semaphore;

use crate::{
    platform::{Instant, sleep, timeout},
    transport::iroh::{
        handle::EndpointHandle,
        network::{NetworkConfig, Reach},
        port,
        relays::RelayHealth,
    },
};

/// Punches holes whenever the network works and the relay does not, until the connection receives a packet.
pub(super) async fn bypass(
    endpoint: EndpointHandle,
    connection: Connection,
    direct: SocketAddr,
    relay: RelayUrl,
) {
    static SOCKETS: Semaphore = Semaphore::const_new(MAX_SOCKETS);
    let network = NetworkConfig::new().reach(Reach::Relays(vec![relay.clone()]));
    let health = async || RelayHealth::of(&network.check_relay(&endpoint.current(), &relay).await);
    let received = || connection.stats().udp_rx.datagrams;
    let before = received();
    let is_silent = || received() == before && connection.close_reason().is_none();
    let (mut answered_at, mut checked_at) = (None, Instant::now());
    while is_silent() {
        let place = SOCKETS.acquire().await;
        let answer = port::speaks_quic(direct).await;
        drop(place);
        let is_due = match answer {
            Ok(true) => {
                answered_at.get_or_insert_with(Instant::now).elapsed() > RELAY_TIME
                    || health().await != RelayHealth::Working
            }
            // A NAT drops the probe, but a refusal of the relay also shows that the network works.
            Ok(false) if checked_at.elapsed() >= CHECK_INTERVAL => {
                checked_at = Instant::now();
                matches!(
                    timeout(REFUSAL_TIME, health()).await,
                    Ok(RelayHealth::Refusing)
                )
            }
            _ => false,
        };
        if is_due && is_silent() {
            endpoint.punch_holes();
        }
        if !matches!(answer, Ok(false)) {
            sleep(PAUSE).await;
        }
    }
}

/// Time in which both peers return to a working relay, unless one of them cannot reach it.
const RELAY_TIME: Duration = Duration::from_secs(20);

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

const REFUSAL_TIME: Duration = Duration::from_millis(700);

const PAUSE: Duration = Duration::from_secs(1);

/// All connections of a process can fall silent at once.
const MAX_SOCKETS: usize = 64;
