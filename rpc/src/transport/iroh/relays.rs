//! Keeps a server connected to a relay, and explains why a relay cannot be used.
//!
//! iroh skips a relay that fails its probe without reporting the cause, so this module connects to
//! the relay itself.

use std::{collections::BTreeSet, error::Error as _, io::ErrorKind, time::Duration};

use futures_util::future::join_all;
use iroh::{Endpoint, EndpointAddr, RelayUrl, SecretKey, Watcher as _, endpoint::RelayStatus};
use iroh_relay::{
    client::{ConnectError, DialError},
    protos::handshake,
};
use tokio::sync::oneshot;

use super::{config::ALPN, network::NetworkConfig, token::without_token};
use crate::{
    message::{Result, Status},
    platform::{
        IS_BROWSER, Instant, Proxy, is_dns_error, relay_client, sendable, sleep, spawn,
        text::{OneLine, warn},
        timeout,
    },
};

/// Maximum time for which a starting server waits for a relay.
pub(super) const RELAY_TIMEOUT: Duration = Duration::from_secs(15);

/// Parses the URL of a relay. The path `/relay` is removed, because iroh adds it.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` if the text is not an HTTP URL, or has parts that iroh would ignore.
pub fn parse_relay(text: &str) -> Result<RelayUrl> {
    let url = text.trim().parse::<RelayUrl>().ok();
    let problem = match url.filter(|url| ["http", "https"].contains(&url.scheme())) {
        None => "expected a URL such as https://relay.example.org",
        Some(url)
            if !matches!(url.path(), "/" | "/relay" | "/relay/") || url.fragment().is_some() =>
        {
            "iroh connects to /relay on the host, and would ignore this path or fragment"
        }
        Some(url) if has_credentials(&url) => {
            "relays take a token instead of a user and a password, which every ticket would show"
        }
        Some(url) => {
            // iroh would take two spellings for two relays.
            let mut url = (*url).clone();
            url.set_path("/");
            return Ok(url.into());
        }
    };
    Err(Status::invalid_argument(problem))
}

fn has_credentials(url: &RelayUrl) -> bool {
    // With a `?` in the password, the user is read as the host, and the host as a part of the query.
    !url.username().is_empty()
        || url.password().is_some()
        || url.query_pairs().any(|(key, _)| key.contains('@'))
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
            let began = Instant::now();
            let checks = relays.iter().map(|it| self.check_relay(&endpoint, &it.url));
            let mut working = None;
            let mut answering = None;
            for (relay, checked) in relays.iter().zip(join_all(checks).await) {
                if RelayHealth::of(&checked) == RelayHealth::Working {
                    answering = Some(&relay.url);
                }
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
            let is_far = began.elapsed() > PROBE_TIME / 3 && !self.relays().is_empty();
            if working.is_none() {
                failed.take();
            }
            let mut is_online = timeout(pause, endpoint.online()).await.is_ok();
            if let Some(relay) = working
                .map(|it| &it.url)
                .or(answering)
                .filter(|_| !is_online && is_far)
            {
                is_online = visit(&endpoint, relay, failed.take()).await;
            }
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
        let fault = |why| {
            Status::unavailable(
                OneLine(format!("the relay {} {why}", without_token(relay))).to_string(),
            )
        };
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
            Ok(Err(error)) if is_denial(&error) && token.is_none() && !self.tokens.is_empty() => {
                Err(fault(WITHHELD.to_owned()).with_explained_source(error))
            }
            Ok(Err(error)) => Err(fault(explain(&error, proxy.as_ref(), token.is_some()))
                .with_explained_source(error)),
            Err(_) => Err(fault(proxy.map_or_else(
                || NO_ANSWER.to_owned(),
                |proxy| format!("does not answer through {proxy}; check both"),
            ))),
        }
    }
}

/// Keeps the endpoint at a far relay for a while. Returns early with `true` if iroh chooses a relay itself.
///
/// iroh chooses only relays that answer its probes within [`PROBE_TIME`]. But it connects to any relay through
/// which it dials, stays for a minute, and accepts connections there.
async fn visit(
    endpoint: &Endpoint,
    relay: &RelayUrl,
    waiting: Option<oneshot::Sender<()>>,
) -> bool {
    let nobody = EndpointAddr::new(SecretKey::generate().public()).with_relay_url(relay.clone());
    let stay = async {
        let _ = timeout(PROBE_TIME, endpoint.connect(nobody, ALPN)).await;
        drop(waiting);
        sleep(VISIT_TIME).await;
    };
    select! {
        () = endpoint.online() => true,
        () = stay => false,
    }
}

/// Result of the check of a relay, whatever keys and tokens it admits.
#[derive(PartialEq, Eq)]
pub(super) enum RelayHealth {
    Working,
    /// Its host or a proxy answers instead.
    Refusing,
    Unreachable,
}

impl RelayHealth {
    pub(super) fn of(checked: &Result<()>) -> Self {
        let Err(fault) = checked else {
            return Self::Working;
        };
        match fault.source().and_then(|it| it.downcast_ref()) {
            Some(error) if is_denial(error) => Self::Working,
            Some(ConnectError::Dial {
                source: DialError::Io { source, .. },
                ..
            }) if source.kind() == ErrorKind::ConnectionRefused => Self::Refusing,
            _ if is_rejection(fault) => Self::Refusing,
            _ => Self::Unreachable,
        }
    }
}

const fn is_denial(error: &ConnectError) -> bool {
    matches!(
        error,
        ConnectError::Handshake {
            source: handshake::Error::ServerDeniedAuth { .. },
            ..
        }
    )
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
            DialError::Timeout { .. } => format!("{NO_ANSWER} within the 1.5 s that iroh allows for a round trip"),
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
        _ if is_denial(error) && has_token => "refuses the token, or admits only certain keys".to_owned(),
        _ if is_denial(error) => "admits only certain keys, or needs a token; set it with --relay-token-file and --relay-token-for, \
              `relay_token_file`, `NetworkConfig::relay_token_for`, or the file `relay-token` in the folder of a cluster"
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

const WITHHELD: &str = "needs a token, which is bound to other relays; if you trust this \
    relay, name it with --relay-token-for or `NetworkConfig::relay_token_for`";

/// `PROBES_TIMEOUT` of iroh.  Its probe can take longer than a check.
const PROBE_TIME: Duration = Duration::from_secs(3);

const VISIT_TIME: Duration = Duration::from_secs(20);

/// Time that iroh allows for a connection to a relay.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// First and longest time between the checks of a server without a relay.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_have_the_path_that_iroh_uses() {
        for path in ["", "/", "/relay", "/relay/"] {
            let url = parse_relay(&format!("https://r.example{path}?token=a@b")).unwrap();
            assert_eq!(url.as_str(), "https://r.example/?token=a@b");
        }
        for rest in [
            "r/other",
            "r/relay/x",
            "u:1@r",
            "u:1/a@r",
            "u:1?a@r",
            "u:1#a@r",
        ] {
            parse_relay(&format!("https://{rest}")).unwrap_err();
        }
    }
}
