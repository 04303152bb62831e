//! The steps of a connection over iroh.

use std::{path::Path, time::Duration};

use blixard_rpc::{
    NetworkConfig, Status,
    transport::iroh::{ALPN, Endpoint, EndpointId, IrohConnection, IrohConnector, IrohPeer},
    wire::VERSION,
};
use futures_util::{StreamExt as _, stream};
use iroh::TransportAddr;
use tokio::time::{Instant, timeout};

use super::{report::Report, udp};
use crate::{
    error::{Exit, Result, is_refusal},
    target::path_of,
};

pub(super) fn target(peer: &IrohPeer, report: Report) {
    if peer.address().is_empty() {
        report.warn("target", format!("key {peer} without an address; the public lookup finds it only if the server publishes it"));
    } else {
        report.ok("target", format!("ticket of {peer}"));
    }
}

/// Checks the key of this client. Returns the advice for a server that refuses it.
pub(super) fn key(
    own: EndpointId,
    file: Option<&Path>,
    peer: &IrohPeer,
    report: Report,
) -> Result<String> {
    if own == peer.id() {
        return Err(report.fail(
            Exit::Usage,
            "key",
            "this is the server's own key; create a key for the client with `blixard key new FILE`",
        ));
    }
    let Some(file) = file else {
        report.ok("key", "calling with a temporary key");
        return Ok("this key is temporary, so create one with `blixard key new` first".to_owned());
    };
    report.ok("key", format!("calling as {own}, from {}", file.display()));
    Ok("ask the operator to allow this key, or pass another --key-file".to_owned())
}

/// Tries each address and each relay of the ticket.
pub(super) async fn paths(
    peer: &IrohPeer,
    network: &NetworkConfig,
    limit: Duration,
    report: Report,
) {
    let check = async |path: &TransportAddr| {
        let (step, name) = match path {
            TransportAddr::Ip(address) => ("address", address.to_string()),
            TransportAddr::Relay(url) => {
                ("relay", blixard_rpc::status::without_secrets(url.as_str()))
            }
            _ => {
                return report.warn(
                    "address",
                    "the ticket contains a kind of address that this program cannot use",
                );
            }
        };
        let alone = peer.with_addresses([path.clone()]);
        let network = network.clone().reach_of(alone.address());
        if !path.is_relay() && network.check().is_err() {
            return report.ok(step, format!("{name} is not used, because of --relay-only"));
        }
        let mut builder = network.endpoint().clear_address_lookup();
        if path.is_relay() {
            builder = builder.clear_ip_transports();
        }
        // An endpoint remembers the paths to a key, so each check needs its own.
        let endpoint = match builder.bind().await {
            Ok(endpoint) => endpoint,
            Err(error) => {
                return report.warn(step, format!("{name}: cannot open a socket: {error:#}"));
            }
        };
        match problem(&endpoint, &network, alone, path, limit).await {
            None => report.ok(step, format!("{name} reaches the peer")),
            Some(problem) if problem.contains(&name) => report.warn(step, problem),
            Some(problem) => report.warn(step, format!("{name}: {problem}")),
        }
        tokio::spawn(async move { endpoint.close().await });
    };
    let address = peer.address();
    stream::iter(&address.addrs)
        .for_each_concurrent(MAX_CONCURRENT_CHECKS, &check)
        .await;
    if !address.is_empty() && address.relay_urls().next().is_none() {
        report.ok("relay", "none in the ticket; a server behind NAT needs one");
    }
}

async fn problem(
    endpoint: &Endpoint,
    network: &NetworkConfig,
    peer: IrohPeer,
    path: &TransportAddr,
    mut limit: Duration,
) -> Option<String> {
    if let TransportAddr::Relay(relay) = path {
        let began = Instant::now();
        match timeout(2 * limit, network.check_relay(endpoint, relay)).await {
            // The endpoint needs as long for its own connection to the relay.
            Ok(Ok(())) => limit += began.elapsed(),
            Ok(Err(status))
                if ["token", "certificate", "DNS"]
                    .iter()
                    .any(|it| status.message().contains(it)) =>
            {
                return Some(status.message().to_owned());
            }
            Ok(Err(status)) => {
                return Some(format!(
                    "{}; streams that met an outage while it failed can pause until it is back",
                    status.message()
                ));
            }
            Err(_) => return Some(
                "the relay does not answer; check that it runs, and that this machine may reach it"
                    .to_owned(),
            ),
        }
    }
    let connector = IrohConnector::new(endpoint.clone()).connect_timeout(2 * limit);
    match timeout(limit, connector.dial(peer)).await {
        Ok(dialled) => dialled
            .err()
            .filter(|status| !is_other_protocol(status))
            .map(|status| reason(&status).to_owned()),
        Err(_) if path.is_relay() => Some(
            "the relay works, but the peer is not connected to it, or is paused; start the server"
                .to_owned(),
        ),
        Err(_) => Some(match path {
            TransportAddr::Ip(address) => udp::silence(*address).await,
            _ => "no answer".to_owned(),
        }),
    }
}

pub(super) async fn handshake(
    connector: &IrohConnector,
    peer: &IrohPeer,
    advice: &str,
    report: Report,
) -> Result<IrohConnection> {
    let alpn = ALPN.escape_ascii();
    let refused = |status: Status| report.refused(&status, advice);
    let connection = connector.dial(peer.clone()).await.map_err(|status| {
        if is_other_protocol(&status) {
            report.fail(
                Exit::Unreachable,
                "ALPN",
                format!("the peer does not serve {alpn}; use the ticket of a blixard-rpc server"),
            )
        } else if is_refusal(status.code()) {
            refused(status)
        } else {
            report.fail(Exit::Unreachable, "handshake", reason(&status))
        }
    })?;
    let (path, address) = path_of(&connection);
    report.ok(
        "handshake",
        format!("the peer has proved its key; {path}, {address}"),
    );
    report.ok("ALPN", alpn);
    connection.hello().await.map_err(|status| {
        if is_refusal(status.code()) {
            return refused(status);
        }
        report.fail(
            Exit::Unreachable,
            "protocol",
            format!(
                "{}; this program speaks version {VERSION}, check that of the server",
                status.message()
            ),
        )
    })?;
    report.ok("protocol", format!("version {VERSION}"));
    Ok(connection)
}

/// Returns the message without the key of the peer, which the report has shown already.
fn reason(status: &Status) -> &str {
    let message = status.message();
    message
        .split_once(": ")
        .map_or(message, |(_, reason)| reason)
}

fn is_other_protocol(status: &Status) -> bool {
    status.message().ends_with("does not serve blixard-rpc")
}

const MAX_CONCURRENT_CHECKS: usize = 16;
