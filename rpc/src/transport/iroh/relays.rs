//! Keeps a server connected to a relay, and explains why a relay cannot be used.
//!
//! iroh skips a relay that fails its probe without reporting the cause, so this module connects to
//! the relay itself.

use std::{collections::BTreeSet, error::Error as _, time::Duration};

use futures_util::future::join_all;
use iroh::{Endpoint, RelayUrl, Watcher as _, endpoint::RelayStatus};
use iroh_relay::{
    client::{ConnectError, DialError},
    protos::handshake,
};
use tokio::sync::oneshot;

use super::network::NetworkConfig;
use crate::{
    platform::Proxy,
    platform::{IS_BROWSER, is_dns_error, relay_client, sendable, sleep, spawn, timeout},
    status::{OneLine, Result, Status},
    text::warn,
};

/// Maximum time for which a starting server waits for a relay.
pub const RELAY_TIMEOUT: Duration = Duration::from_secs(15);

/// Parses the URL of a relay.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` if the text is not an HTTP URL, or has parts that iroh would ignore.
pub fn parse_relay(text: &str) -> Result<RelayUrl> {
    let url = text.trim().parse::<RelayUrl>().ok();
    let problem = match url.filter(|url| ["http", "https"].contains(&url.scheme())) {
        None => "expected a URL such as https://relay.example.org",
        Some(url) if !matches!(url.path(), "/" | "/relay") || url.fragment().is_some() => {
            "iroh connects to /relay on the host, and would ignore this path or fragment"
        }
        Some(url) if !url.username().is_empty() || url.password().is_some() => {
            "relays take a token instead of a user and a password, which every ticket would show"
        }
        Some(url) => return Ok(url),
    };
    Err(Status::invalid_argument(problem))
}

impl NetworkConfig {
    /// Checks that an endpoint with these settings can use a relay.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the cause, such as a certificate, the token or a proxy.
    pub async fn check_relay(&self, endpoint: &Endpoint, relay: &RelayUrl) -> Result<()> {
        let is_used = || {
            let used = endpoint.home_relay_status().get();
            used.iter().any(|it| it.is_connected() && it.url() == relay)
        };
        if is_used() {
            return Ok(());
        }
        match self.connect_to(endpoint, relay).await {
            // A relay that admits a list of keys refuses the temporary key of the check.
            Err(status) if !is_used() => Err(status),
            _ => Ok(()),
        }
    }

    /// Waits until a server's endpoint uses a relay, or until all relays have failed. Until the
    /// endpoint is closed, a task then warns of faults and looks for a relay that works.
    ///
    /// # Panics
    /// Panics if called outside of a tokio runtime.
    pub async fn join_relays(&self, endpoint: &Endpoint) {
        if self.relay_map().is_empty() {
            return;
        }
        let (failed, has_failed) = oneshot::channel();
        let kept = self.clone().keep_relay(endpoint.clone(), failed);
        spawn(endpoint.closed().run_until(kept));
        select! {
            _ = timeout(RELAY_TIMEOUT, endpoint.online()) => {}
            _ = has_failed => {}
        }
    }

    async fn keep_relay(self, endpoint: Endpoint, failed: oneshot::Sender<()>) {
        let relays: Vec<_> = self.relay_map().relays();
        let mut status = endpoint.home_relay_status();
        let (mut failed, mut reported) = (Some(failed), BTreeSet::new());
        let mut pause = MIN_PAUSE;
        loop {
            let checks = relays.iter().map(|it| self.check_relay(&endpoint, &it.url));
            let mut working = None;
            for (relay, checked) in relays.iter().zip(join_all(checks).await) {
                match checked {
                    Ok(()) => {
                        reported.remove(&relay.url);
                        working = Some(relay);
                    }
                    Err(status) if reported.insert(relay.url.clone()) => {
                        let reason = format!("{}; the server keeps trying", status.message());
                        warn(&reason);
                    }
                    Err(_) => {}
                }
            }
            if working.is_none() {
                failed.take();
            }
            let is_online = timeout(pause, endpoint.online()).await.is_ok();
            pause = (pause * 2).min(MAX_PAUSE);
            if is_online {
                while status.get().iter().any(RelayStatus::is_connected) {
                    if status.updated().await.is_err() {
                        return;
                    }
                }
                // iroh reconnects at once if only its connection was lost.
                pause = MIN_PAUSE;
                sleep(pause).await;
            } else if let Some(relay) = working {
                // Makes iroh choose a relay again, which it would otherwise do within 26 seconds.
                endpoint
                    .insert_relay(relay.url.clone(), relay.clone())
                    .await;
            }
        }
    }

    /// Connects with a temporary key, because a second connection with the key of the endpoint would
    /// take over its packets.
    async fn connect_to(&self, endpoint: &Endpoint, relay: &RelayUrl) -> Result<()> {
        let fault =
            |why| Status::unavailable(OneLine(format!("the relay {relay} {why}")).to_string());
        let mut client = relay_client(endpoint, relay.clone())
            .map_err(|why| fault(format!("cannot be reached: {why}")))?;
        let token = self
            .relay_map()
            .get(relay)
            .and_then(|it| it.auth_token.clone());
        if let Some(token) = &token {
            client = client.auth_token(token);
        }
        let proxy = self.proxy().unwrap_or_default();
        if let Some(url) = proxy.as_ref().and_then(|it| it.url.parse().ok()) {
            client = client.proxy_url(url);
        }
        let connected = sendable(async move { client.connect().await.map(drop) });
        match timeout(CHECK_TIMEOUT, connected).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(fault(explain(&error, proxy.as_ref(), token.is_some()))
                .with_explained_source(error)),
            Err(_) => Err(fault(proxy.map_or_else(
                || NO_ANSWER.to_owned(),
                |proxy| format!("does not answer through {proxy}; check both"),
            ))),
        }
    }
}

/// Returns whether a check has failed although the relay or its proxy has answered. Waiting does not
/// help then.
pub(super) fn is_rejection(fault: &Status) -> bool {
    match fault.source().and_then(|it| it.downcast_ref()) {
        Some(ConnectError::Dial { source, .. }) => {
            matches!(source, DialError::ProxyConnectInvalidStatus { .. })
        }
        // A browser does not tell a page why a WebSocket has failed.
        Some(ConnectError::Websocket { .. }) => !IS_BROWSER,
        other => other.is_some(),
    }
}

/// Returns the words that follow "the relay".
fn explain(error: &ConnectError, proxy: Option<&Proxy>, has_token: bool) -> String {
    match (error, proxy) {
        (ConnectError::Dial { source, .. }, Some(proxy)) => match source {
            DialError::ProxyConnectInvalidStatus { status, .. } => {
                format!("cannot be reached: {}", proxy.refusal(status.as_u16()))
            }
            source => format!("cannot be reached: {proxy} fails: {source:#}"),
        },
        (ConnectError::Dial { source, .. }, None) => match source {
            DialError::Timeout { .. } => NO_ANSWER.to_owned(),
            source if is_dns_error(source) => "has no address; check its name and the DNS".to_owned(),
            DialError::Io { source, .. } => format!("cannot be reached: {source}; check that it runs"),
            source => format!("cannot be reached: {source:#}"),
        },
        (ConnectError::Tls { source, .. }, _) => match source.to_string() {
            why if why.contains("UnknownIssuer") || why.contains("BadSignature") => {
                "has a certificate from an unknown authority; trust that authority with --relay-ca, \
                 `relay_ca_file` or `NetworkConfig::relay_ca`"
                    .to_owned()
            }
            why if why.contains("CaUsedAsEndEntity") => {
                "uses the certificate of an authority; sign a certificate of its own for it".to_owned()
            }
            why if why.contains("certificate") => format!("has an {}", why.replace(" peer ", " ")),
            why => proxy.map_or_else(
                || format!("does not speak TLS on this port: {why}"),
                |proxy| format!("does not speak TLS through {proxy}: {why}"),
            ),
        },
        (
            ConnectError::Handshake {
                source: handshake::Error::ServerDeniedAuth { .. },
                ..
            },
            _,
        ) if has_token => "refuses the token, or admits only certain keys".to_owned(),
        (
            ConnectError::Handshake {
                source: handshake::Error::ServerDeniedAuth { .. },
                ..
            },
            _,
        ) => "admits only certain keys, or needs a token; set it with --relay-token-file, \
              `relay_token_file` or `NetworkConfig::relay_token`"
            .to_owned(),
        (ConnectError::Websocket { .. }, _) if IS_BROWSER => {
            "cannot be reached; the console of the browser shows the cause".to_owned()
        }
        (ConnectError::Websocket { source, .. }, _) => {
            format!("does not answer like an iroh relay: {source}; check the port, and http:// or https://")
        }
        (error, _) => format!("does not answer like an iroh relay: {error:#}"),
    }
}

const NO_ANSWER: &str = "does not answer; check that it runs, and that this machine may reach it";

/// Time that iroh allows for a connection to a relay.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// First and longest time between the checks of a server without a relay.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(4);
