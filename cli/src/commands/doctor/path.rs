//! Explains why a connection over iroh stays on a relay.

use std::time::Duration;

use blixard_rpc::transport::iroh::{Endpoint, IrohConnection, IrohPeer};
use iroh::{Watcher as _, unstable_net_report::NetReport};
use tokio::time::{sleep, timeout};

use super::report::Report;
use crate::target::path_of;

/// Waits for a direct path, and reports the cause if there is none.
pub(super) async fn examine(
    connection: &IrohConnection,
    endpoint: &Endpoint,
    peer: &IrohPeer,
    report: Report,
) {
    let direct = async {
        while path_of(connection).0 != "direct" && connection.close_status().is_none() {
            sleep(INTERVAL).await;
        }
    };
    let _ = timeout(PUNCH_TIME, direct).await;
    match path_of(connection) {
        ("direct", address) => report.ok("path", format!("direct, {address}")),
        // Servers close the connections of unknown keys early. The next step reports that.
        _ if connection.close_status().is_some() => {}
        _ => {
            let cause = cause(endpoint, peer, endpoint.net_report().get().as_ref());
            report.warn("path", format!("calls use the relay, because {cause}"));
        }
    }
}

fn cause(endpoint: &Endpoint, peer: &IrohPeer, seen: Option<&NetReport>) -> &'static str {
    let mut relays = peer.address().relay_urls().peekable();
    let lacks_tls = relays.peek().is_some() && relays.all(|it| it.scheme() == "http");
    let keeps_port = |port| endpoint.bound_sockets().iter().any(|it| it.port() == port);
    match seen.filter(|it| it.has_udp()) {
        _ if endpoint.bound_sockets().is_empty() => "of --relay-only",
        None if lacks_tls => {
            "a relay without TLS cannot tell peers behind NAT their public addresses; give it a \
             certificate and `enable_quic_addr_discovery = true`, and use https://"
        }
        None => {
            "UDP does not reach port 7842 of the relay; a firewall drops it, the MTU is too small, or the relay lacks \
             `enable_quic_addr_discovery = true`"
        }
        Some(seen) if seen.mapping_varies_by_dest() == Some(true) => {
            "the NAT of this machine is symmetric: it uses another port for each destination"
        }
        Some(seen) if seen.global_v4.is_some_and(|it| !keeps_port(it.port())) => {
            "the NAT of this machine changes ports, and is probably symmetric; forward a UDP port to \
             the server"
        }
        Some(_) if peer.address().ip_addrs().next().is_none() => {
            "the server has `relay_only`, or else the server is behind a symmetric NAT or a firewall that drops UDP"
        }
        Some(_) => {
            "the server is behind a symmetric NAT or a firewall that drops UDP; the NAT of this \
             machine permits direct paths"
        }
    }
}

/// Time for the discovery of addresses and for hole punching, which take a few round trips each.
const PUNCH_TIME: Duration = Duration::from_secs(6);
const INTERVAL: Duration = Duration::from_millis(50);
