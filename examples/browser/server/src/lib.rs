//! A relay and a web server on loopback.

use std::{error::Error, fs, net::Ipv4Addr};

use axum::{Router, body::Bytes, routing::get};
use blixard_rpc::{Reach, transport::iroh::parse_relay};
use iroh_relay::server::{RelayConfig, Server, ServerConfig};
use tokio::net::TcpListener;

/// Starts a relay, which runs until it is dropped. Browsers need a relay, because they cannot send UDP.
pub async fn start_relay(port: u16) -> Result<(Server, Reach), Box<dyn Error>> {
    let mut config = ServerConfig::default();
    config.relay = Some(RelayConfig::new((Ipv4Addr::LOCALHOST, port)));
    let relay = Server::spawn(config)
        .await
        .map_err(|error| format!("the relay cannot use port {port}: {error:#}"))?;
    let url = format!(
        "http://{}",
        relay.http_addr().ok_or("the relay has no address")?
    );
    println!("relay: {url}");
    Ok((relay, Reach::Relays(vec![parse_relay(&url)?])))
}

/// Serves the files of `folder`, and `ticket` at `/ticket`.
pub async fn start_site(port: u16, folder: &str, ticket: String) -> Result<(), Box<dyn Error>> {
    let mut site = Router::new().route("/ticket", get(ticket));
    for file in fs::read_dir(folder)? {
        let file = file?;
        let path = format!("/{}", file.file_name().display());
        let kind = match path.rsplit('.').next() {
            Some("css") => "text/css",
            Some("html") => "text/html",
            Some("js") => "text/javascript",
            Some("wasm") => "application/wasm",
            _ => continue,
        };
        let response = (
            [("content-type", kind)],
            Bytes::from(fs::read(file.path())?),
        );
        site = site.route(path.trim_end_matches("index.html"), get(response));
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(|error| format!("the page cannot use port {port}: {error}"))?;
    println!("page:  http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, site).into_future());
    Ok(())
}
