//! The steps of a connection over gRPC.

use std::{io::ErrorKind, time::Duration};

use blixard_rpc::{
    PooledChannel,
    transport::grpc::{GrpcConnector, GrpcPeer},
};
use futures_util::future::join_all;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use super::report::Report;
use crate::error::{Exit, Result};

pub(super) async fn examine(
    channel: &PooledChannel<GrpcConnector>,
    limit: Duration,
    is_insecure: bool,
    report: Report,
) -> Result<()> {
    let peer = channel.peer();
    report.ok("target", peer);
    match peer.proxy() {
        Err(status) => return Err(report.fail(Exit::Usage, "proxy", status.message())),
        Ok(Some(proxy)) => report.ok("proxy", format!("calls use {proxy}")),
        Ok(None) if !peer.is_local() => addresses(peer, limit, report).await?,
        Ok(None) => {}
    }
    channel.ready().await.map_err(|status| {
        let options = if peer.is_tls() {
            " (see --cacert, --servername and --cert)"
        } else {
            ""
        };
        report.fail(
            Exit::Unreachable,
            "handshake",
            format!("{}{options}", status.message()),
        )
    })?;
    report.ok(
        "handshake",
        if is_insecure {
            "HTTP/2 over TLS, with a certificate that was not verified"
        } else if peer.is_tls() {
            "HTTP/2 over TLS, with a trusted certificate"
        } else {
            "HTTP/2 without encryption"
        },
    );
    Ok(())
}

async fn addresses(peer: &GrpcPeer, limit: Duration, report: Report) -> Result<()> {
    let Ok(Ok(addresses)) = timeout(limit, lookup_host((peer.host(), peer.port()))).await else {
        return Err(report.fail(
            Exit::Unreachable,
            "name",
            format!(
                "{} has no address; check its spelling and the DNS",
                peer.host()
            ),
        ));
    };
    let checks = addresses.map(async |address| {
        let problem = match timeout(limit, TcpStream::connect(address)).await {
            Ok(Ok(_)) => {
                report.ok("address", format!("{address} accepts connections"));
                return true;
            }
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                "no program listens on this port".to_owned()
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer; a firewall may drop TCP to this port".to_owned(),
        };
        report.warn("address", format!("{address}: {problem}"));
        false
    });
    if join_all(checks).await.contains(&true) {
        return Ok(());
    }
    Err(report.fail(
        Exit::Unreachable,
        "handshake",
        "no address answers; start the server, or correct the host and the port",
    ))
}
