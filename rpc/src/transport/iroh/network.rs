//! [`NetworkConfig`] and [`Reach`]: how an endpoint reaches its peers.

use std::{fmt, time::Duration};

use futures_util::stream::{self, StreamExt as _};
use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayConfig, RelayMap, RelayMode, RelayUrl,
    address_lookup::{self, AddressLookup, Item},
    endpoint::{Builder, QuicTransportConfig, VarInt, presets},
};
use iroh_relay::tls::{CaTlsConfig, default_provider};
use rustls_pki_types::CertificateDer;

use super::{
    config::{FAR_STREAM_WINDOW_BYTES, ROAMING_TIMEOUT, transport_builder, with_short_hello},
    congestion::{Congestion, Distance, FAR_LOSS_THRESHOLDS, Factory},
    token::{self, Tokens},
};
use crate::{
    message::{Result, Status},
    platform::{
        IS_BROWSER, LookupStream, Proxy, system_roots, text::warn, without_public_dns,
        without_sockets,
    },
    transport::{credentials, link::LivenessConfig},
};

/// Settings for networks with NAT, distance and loss. Pass them to `serve(..).network(..)` or
/// `connect(..).network(..)`.
///
/// Relays are trusted if the system, the list of Mozilla or [`relay_ca`](Self::relay_ca) has their
/// authority. Connections to them follow `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. The log target
/// `iroh_relay::client::tls` shows the password of a proxy at the level `debug`, so turn it off.
///
/// # Examples
/// ```no_run
/// # async fn run(ticket: &str) -> blixard_rpc::Result<()> {
/// use blixard_rpc::{NetworkConfig, connect, transport::iroh::parse_relay};
///
/// let relay = parse_relay("https://relay.example.org")?;
/// let network = NetworkConfig::new()
///     .relay_ca(&std::fs::read("relay-ca.pem")?)?
///     .relay_token_for(&relay, &std::fs::read_to_string("relay-token")?)?;
/// let channel = connect(ticket).network(network).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct NetworkConfig {
    pub(crate) reach: Option<Reach>,
    pub(crate) liveness: Option<LivenessConfig>,
    roots: Vec<CertificateDer<'static>>,
    pub(super) tokens: Tokens,
    pub(crate) is_relay_only: bool,
    public_dns: Option<bool>,
    congestion: Congestion,
    /// Set with `congestion`. A pointer, so that the linker removes the algorithms that the default
    /// does not use.
    factory: Option<fn(Congestion, Distance) -> Factory>,
}

impl NetworkConfig {
    /// Returns the default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how peers are found. By default, a server uses no relay, and a client those of its target.
    #[must_use]
    pub fn reach(mut self, mut reach: Reach) -> Self {
        if let Reach::Relays(relays) | Reach::OfTicket(relays) = &mut reach {
            for relay in relays {
                self.tokens.take_from(relay);
            }
        }
        self.reach = Some(reach);
        self
    }

    /// Uses the relays in the ticket of `peer`, as [`connect`](crate::connect) does by default. These relays receive no token, unless
    /// [`relay_token_for`](Self::relay_token_for) names them.
    ///
    /// One public relay of n0 stands for all of them, because a server may choose another one after a restart.
    #[must_use]
    pub fn reach_of(self, peer: &EndpointAddr) -> Self {
        self.reach(Reach::of_all([peer]))
    }

    /// Sends everything through relays, and opens no UDP socket. Use it where UDP is throttled or forbidden.
    #[must_use]
    pub const fn relay_only(mut self, is_relay_only: bool) -> Self {
        self.is_relay_only = is_relay_only;
        self
    }

    /// Sets whether iroh asks Cloudflare, Google and Quad9 if the name servers of the system fail. The default is `false`, and
    /// `true` with [`Reach::Internet`].
    #[must_use]
    pub const fn public_dns(mut self, is_allowed: bool) -> Self {
        self.public_dns = Some(is_allowed);
        self
    }

    /// Trusts the authorities in this PEM text for the certificates of relays.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the text has no certificate, or a damaged one.
    pub fn relay_ca(mut self, pem: &[u8]) -> Result<Self> {
        const WHAT: &str = "the authority of the relays";
        for root in credentials::certificates(WHAT, pem)? {
            let alone = CaTlsConfig::custom_roots([root.clone()]);
            if alone.server_cert_verifier(default_provider()).is_err() {
                return Err(credentials::invalid(
                    WHAT,
                    "a certificate is damaged; copy it again",
                ));
            }
            self.roots.push(root);
        }
        Ok(self)
    }

    /// Sets the token that admits this peer to the relays of [`Reach::Relays`]. Surrounding white space is ignored.
    ///
    /// A client that takes its relays from a ticket needs [`relay_token_for`](Self::relay_token_for) instead.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the token is empty, or not one line of printable ASCII.
    pub fn relay_token(mut self, token: &str) -> Result<Self> {
        self.tokens.unbound = Some(token::parse(token)?);
        Ok(self)
    }

    /// Sets a token that only this relay receives, whether the [`reach`](Self::reach) or a ticket names the relay.
    ///
    /// # Errors
    /// See [`relay_token`](Self::relay_token).
    pub fn relay_token_for(mut self, relay: &RelayUrl, token: &str) -> Result<Self> {
        self.tokens.bind(relay, token::parse(token)?);
        Ok(self)
    }

    /// Sets the congestion control for the data that this peer sends. The default is `Auto`.
    #[must_use]
    pub const fn congestion(mut self, congestion: Congestion) -> Self {
        self.congestion = congestion;
        self.factory = Some(Congestion::factory);
        self
    }

    /// Sets when silent servers count as lost. Its timeout and its interval also apply to the clients of a server. With `serve` and
    /// `connect`, the timeout applies to gRPC too. The default is an interval of 1 second and a timeout of 75 seconds.
    #[must_use]
    pub const fn liveness(mut self, liveness: LivenessConfig) -> Self {
        self.liveness = Some(liveness);
        self
    }

    /// Returns the timeout of [`liveness`](Self::liveness), if it was set.
    #[must_use]
    pub fn max_silence(&self) -> Option<Duration> {
        self.liveness.map(|it| it.timeout)
    }

    /// Returns the relays of [`Reach::Relays`], or those of the ticket.
    #[must_use]
    pub fn relays(&self) -> &[RelayUrl] {
        match &self.reach {
            Some(Reach::Relays(relays) | Reach::OfTicket(relays)) => relays,
            _ => &[],
        }
    }

    /// Returns the builder of an endpoint with these settings. Pass the settings to its
    /// [connector](super::IrohConnector::network) and its [server](super::IrohServer::network) too.
    #[must_use]
    pub fn endpoint(&self) -> Builder {
        let relays = self.relay_map();
        let builder = match &self.reach {
            Some(Reach::Internet) => Endpoint::builder(presets::N0),
            _ if relays.is_empty() => Endpoint::builder(presets::Minimal),
            _ => Endpoint::builder(presets::Minimal)
                .relay_mode(RelayMode::Custom(relays.clone()))
                .address_lookup(AtRelays(self.relays().to_vec())),
        };
        let mut builder = with_short_hello(builder)
            .transport_config(self.transport(Distance::Near, self.keep_alive()));
        if !self.uses_public_dns() {
            builder = without_public_dns(builder);
        }
        if self.is_relay_only {
            builder = without_sockets(builder);
        }
        // A browser checks certificates and chooses proxies itself.
        if IS_BROWSER || relays.is_empty() {
            return builder;
        }
        #[cfg(feature = "relay-fallback")]
        let builder = builder.path_selector(std::sync::Arc::new(super::congestion::Selector));
        // Loading the certificates of the system takes milliseconds, and only relays need them.
        let mut roots = system_roots();
        roots.extend(self.roots.iter().cloned());
        let builder = builder.ca_tls_config(CaTlsConfig::embedded().with_extra_roots(roots));
        // iroh has one proxy for all relays.
        match self
            .proxy()
            .inspect_err(|why| warn(&format!("relays are contacted directly, because {why}")))
            .ok()
            .flatten()
            .and_then(|it| it.url.parse().ok())
        {
            Some(proxy) => builder.proxy_url(proxy),
            None => builder,
        }
    }

    /// Returns the address of an endpoint for a ticket. It contains all own relays, because the
    /// endpoint changes to another one when its relay fails.
    #[must_use]
    pub fn address(&self, endpoint: &Endpoint) -> EndpointAddr {
        let relays = self.relays().iter().cloned();
        relays.fold(endpoint.addr(), EndpointAddr::with_relay_url)
    }

    fn uses_public_dns(&self) -> bool {
        self.public_dns
            .unwrap_or(matches!(self.reach, Some(Reach::Internet)))
    }

    /// Returns whether the relays come from a ticket, which anyone may have written.
    const fn is_from_ticket(&self) -> bool {
        matches!(self.reach, Some(Reach::OfTicket(_)))
    }

    pub(crate) fn relay_map(&self) -> RelayMap {
        if self.reach == Some(Reach::Internet) {
            return RelayMode::Default.relay_map();
        }
        self.relays()
            .iter()
            .map(|url| {
                let mut relay = RelayConfig::from(url.clone());
                relay.auth_token = self.tokens.of(url, !self.is_from_ticket()).cloned();
                relay
            })
            .collect()
    }

    /// Removes tokens from the URLs in an earlier release's ticket, because iroh logs these URLs.
    pub(super) fn without_known_tokens(&self, address: EndpointAddr) -> EndpointAddr {
        token::without_tokens(address, |it| {
            self.relay_map()
                .get(&token::without_token(it))
                .is_some_and(|it| it.auth_token.is_some())
        })
    }

    /// Checks that an endpoint with these settings has a way to its peers.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if [`relay_only`](Self::relay_only) is set without a relay, or if a
    /// [`relay_token`](Self::relay_token) is set, and only a ticket names the relays.
    pub fn check(&self) -> Result<()> {
        if self.is_relay_only && self.relay_map().is_empty() {
            return Err(Status::invalid_argument(NO_RELAY));
        }
        if self.is_from_ticket()
            && self.tokens.names_no_relay()
            && !self.relays().iter().all(is_public)
        {
            return Err(Status::invalid_argument(
                "a token is sent only to a relay that you name, because a ticket can name any relay; \
                 write `NetworkConfig::relay_token_for(&url, token)`, or add --relay-token-for URL",
            ));
        }
        Ok(())
    }

    /// Returns the proxy of the first relay that needs one.
    pub(super) fn proxy(&self) -> Result<Option<Proxy>, String> {
        if IS_BROWSER {
            return Ok(None);
        }
        let relays: Vec<RelayUrl> = self.relay_map().urls();
        let mut proxies = relays.iter().filter_map(|relay| {
            let host = format!("{}:{}", relay.host_str()?, relay.port_or_known_default()?);
            Proxy::of(&host, relay.scheme() != "http").transpose()
        });
        proxies.next().transpose()
    }

    pub(super) fn keep_alive(&self) -> Duration {
        self.liveness.unwrap_or_default().keep_alive()
    }

    pub(super) fn transport(
        &self,
        distance: Distance,
        keep_alive: Duration,
    ) -> QuicTransportConfig {
        let controller = match self.factory {
            Some(factory) => factory(self.congestion, distance),
            None => distance.default_factory(),
        };
        let timeout = self
            .liveness
            .unwrap_or_default()
            .timeout
            .max(ROAMING_TIMEOUT);
        let builder = transport_builder(timeout)
            .keep_alive_interval(keep_alive)
            .congestion_controller_factory(controller);
        match distance {
            Distance::Near => builder.build(),
            Distance::Far => builder
                .packet_threshold(FAR_LOSS_THRESHOLDS.0)
                .time_threshold(FAR_LOSS_THRESHOLDS.1)
                .stream_receive_window(VarInt::from_u32(FAR_STREAM_WINDOW_BYTES))
                .build(),
        }
    }
}

pub(super) const NO_RELAY: &str =
    "`relay_only` (--relay-only) needs a relay; give the server one, and use its new ticket";

/// Does not contain the token.
impl fmt::Debug for NetworkConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkConfig")
            .field("reach", &self.reach)
            .field("liveness", &self.liveness)
            .field("congestion", &self.congestion)
            .finish_non_exhaustive()
    }
}

/// Determines how peers find and reach each other.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// Peers use only the IP addresses in a ticket, and contact no other host.
    Direct,
    /// Peers also use the public relays and the address lookup of n0, the makers of iroh. A server can be behind NAT, and its key is enough
    /// to reach it.
    Internet,
    /// Peers also use these relays, and reach each other by key alone if they share them. iroh
    /// replaces the path of each URL with `/relay`.
    Relays(Vec<RelayUrl>),
    /// The result of [`NetworkConfig::reach_of`]: relays that the user has not named.
    #[doc(hidden)]
    #[non_exhaustive]
    OfTicket(Vec<RelayUrl>),
}

impl Reach {
    /// Returns the reach of a client that uses only the addresses and the relays in the tickets of `peers`.
    pub(crate) fn of_all<'a>(peers: impl IntoIterator<Item = &'a EndpointAddr>) -> Self {
        let mut relays = Vec::new();
        for relay in peers.into_iter().flat_map(EndpointAddr::relay_urls) {
            let meant = if is_public(relay) {
                RelayMode::Default.relay_map().urls()
            } else {
                vec![relay.clone()]
            };
            for relay in meant {
                if let Err(place) = relays.binary_search(&relay) {
                    relays.insert(place, relay);
                }
            }
        }
        if relays.is_empty() {
            Self::Direct
        } else {
            Self::OfTicket(relays)
        }
    }

    /// Returns the builder of an endpoint with this reach and with the QUIC settings for calls.
    #[must_use]
    pub fn endpoint(&self) -> Builder {
        NetworkConfig::new().reach(self.clone()).endpoint()
    }
}

fn is_public(relay: &RelayUrl) -> bool {
    RelayMode::Default.relay_map().contains(relay)
}

/// Looks for every peer at the own relays.
#[derive(Debug)]
struct AtRelays(Vec<RelayUrl>);

impl AddressLookup for AtRelays {
    fn resolve(
        &self,
        peer: EndpointId,
    ) -> Option<LookupStream<Result<Item, address_lookup::Error>>> {
        let relays = self.0.iter().cloned();
        let address = relays.fold(EndpointAddr::new(peer), EndpointAddr::with_relay_url);
        Some(stream::iter([Ok(Item::new(address.into(), "relays", None))]).boxed())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use iroh::SecretKey;

    use super::*;

    #[test]
    fn the_token_stays_with_own_relays() {
        let network = NetworkConfig::new()
            .relay_token("\u{feff}secret\r\n")
            .unwrap();
        let tokens = |reach| {
            let relays: Vec<_> = network.clone().reach(reach).relay_map().relays();
            relays
                .iter()
                .map(|it| it.auth_token.clone())
                .collect::<Vec<_>>()
        };
        let own = Reach::Relays(vec!["https://relay.example".parse().unwrap()]);
        assert_eq!(tokens(own), [Some("secret".to_owned())]);
        assert!(tokens(Reach::Internet).iter().all(Option::is_none));
        assert!(!format!("{network:?}").contains("secret"));
    }

    #[test]
    fn the_relay_of_a_ticket_gets_only_a_token_that_is_bound_to_it() {
        let url = |text: &str| text.parse::<RelayUrl>().unwrap();
        let unbound = NetworkConfig::new().relay_token("secret").unwrap();
        let bound = NetworkConfig::new()
            .relay_token_for(&url("http://own.example"), "secret")
            .unwrap();
        for (relay, expected) in [
            ("https://other.example", [false, false]),
            ("http://other.example", [false, false]),
            ("ws://other.example", [false, false]),
            ("http://[::1]:3340", [false, false]),
            ("http://localhost.example", [false, false]),
            ("http://OWN.example.:80/relay", [false, true]),
            ("http://own.example:81", [false, false]),
        ] {
            let peer = EndpointAddr::new(SecretKey::generate().public()).with_relay_url(url(relay));
            let is_sent = |it: &NetworkConfig| {
                it.clone()
                    .reach_of(&peer)
                    .relay_map()
                    .get(&url(relay))
                    .unwrap()
                    .auth_token
                    .is_some()
            };
            assert_eq!([&unbound, &bound].map(is_sent), expected, "{relay}");
            let refusal = unbound.clone().reach_of(&peer).check().unwrap_err();
            assert!(refusal.message().contains("relay_token_for"));
        }
    }

    #[test]
    fn the_token_in_a_url_is_used_but_not_shown() {
        let relay = "http://own.example/?a=b&token=secret".parse().unwrap();
        let peer = EndpointAddr::new(SecretKey::generate().public()).with_relay_url(relay);
        let network = NetworkConfig::new().reach_of(&peer);
        assert_eq!(network.relays()[0].as_str(), "http://own.example/?a=b");
        assert_eq!(
            network
                .relay_map()
                .get(&network.relays()[0])
                .unwrap()
                .auth_token
                .as_deref(),
            Some("secret")
        );
        let ticket: super::super::IrohPeer = super::super::IrohPeer::from(peer.clone())
            .ticket()
            .parse()
            .unwrap();
        assert!(
            !format!(
                "{network:?} {:?} {:?}",
                ticket.address(),
                network.without_known_tokens(peer)
            )
            .contains("secret")
        );
    }

    #[test]
    fn invalid_tokens_and_authorities_are_refused() {
        for token in ["", " \n", "two\nlines", "ü", "a\0b"] {
            NetworkConfig::new().relay_token(token).unwrap_err();
        }
        let pem =
            |body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        for text in [String::new(), "text".into(), pem("AAAA"), pem("?")] {
            NetworkConfig::new().relay_ca(text.as_bytes()).unwrap_err();
        }
    }

    #[test]
    fn clients_contact_other_hosts_only_if_the_target_needs_them() {
        let key = EndpointAddr::new(SecretKey::generate().public());
        let direct = key.clone().with_ip_addr((Ipv4Addr::LOCALHOST, 1).into());
        let own: RelayUrl = "https://relay.example".parse().unwrap();
        let public: Vec<_> = RelayMode::Default.relay_map().urls();
        let at_public = direct.clone().with_relay_url(public[0].clone());
        for (peer, reach) in [
            (key, Reach::Direct),
            (direct.clone(), Reach::Direct),
            (at_public, Reach::OfTicket(public)),
            (
                direct.with_relay_url(own.clone()),
                Reach::OfTicket(vec![own]),
            ),
        ] {
            assert_eq!(Reach::of_all([&peer]), reach);
            assert!(!NetworkConfig::new().reach(reach).uses_public_dns());
        }
    }

    #[test]
    fn public_resolvers_are_asked_only_on_request() {
        let own = Reach::Relays(vec!["https://relay.example".parse().unwrap()]);
        for (reach, default) in [(own, false), (Reach::Internet, true)] {
            let network = NetworkConfig::new().reach(reach);
            assert_eq!(network.uses_public_dns(), default);
            assert_eq!(network.public_dns(!default).uses_public_dns(), !default);
        }
    }
}
