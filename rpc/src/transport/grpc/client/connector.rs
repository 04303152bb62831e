//! [`GrpcConnector`]: connects to gRPC servers.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    str::FromStr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{
    HeaderValue, Uri,
    uri::{Authority, Scheme},
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    time::timeout,
};

use super::{
    call::{MessageOptions, Origin},
    connection::{GrpcConnection, Settings},
    happy_eyeballs::{self, Progress},
    pins::Pins,
    refusals::Refusals,
    tunnel,
};
use crate::platform::Process;
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::tls::{ClientTls, is_certificate_refusal};
use crate::{
    call::{BoxFuture, Connect, KeyId},
    message::{Result, Status},
    platform::{
        Proxy,
        text::{no_answer, without_secrets},
    },
    transport::{
        grpc::{config::KeepAlive, http2::PingRules, protocol::encoding::Encoding, tcp::Tcp},
        local::LocalTarget,
    },
};

/// Default time limit for opening a connection, including all handshakes.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The same for a child process or a byte stream. A user may have to type a password for `ssh`.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest part of a host name between two dots (RFC 1035, section 2.3.4).
const MAX_LABEL_BYTES: usize = 63;

/// Value of the `user-agent` header, in the format that the gRPC specification recommends.
const USER_AGENT: &str = concat!("grpc-rust-blixard/", env!("CARGO_PKG_VERSION"));

/// Connects to gRPC servers, either for a [`Pool`](crate::Pool) or for a single connection. Prefer [`connect`](crate::connect) to
/// open a channel, with [`grpc`](crate::setup::Connecting::grpc) for these settings.
///
/// Calls use HTTP/2 directly and have less overhead than calls over tonic's `Channel`. To call over a `Channel`, use
/// [`Grpc`](crate::transport::grpc::Grpc).
#[derive(Clone, Debug)]
pub struct GrpcConnector {
    timeout: Option<Duration>,
    keep_alive: Option<KeepAlive>,
    max_silence: Option<Duration>,
    ping_rules: PingRules,
    uses_proxy: bool,
    /// Replaces the parts that the address of a server implies.
    origin: Origin,
    options: Arc<MessageOptions>,
    refusals: Arc<Refusals<GrpcPeer>>,
    /// The host that dials, in a simulation.
    process: Option<Arc<Process>>,
    #[cfg(feature = "grpc-tls")]
    tls: Option<ClientTls>,
}

impl Default for GrpcConnector {
    fn default() -> Self {
        Self::new()
    }
}

impl GrpcConnector {
    /// Creates a connector with the default settings.
    #[must_use]
    pub fn new() -> Self {
        let mut options = MessageOptions::default();
        options.user_agent = Some(HeaderValue::from_static(USER_AGENT));
        Self {
            timeout: None,
            keep_alive: None,
            max_silence: None,
            ping_rules: PingRules::default(),
            uses_proxy: true,
            origin: Origin::default(),
            options: Arc::new(options),
            refusals: Arc::default(),
            process: Process::current(),
            #[cfg(feature = "grpc-tls")]
            tls: None,
        }
    }

    pub(crate) fn on_host(self, process: Option<Arc<Process>>) -> Self {
        Self { process, ..self }
    }

    /// Sets the time limit for opening a connection. The default is 5 seconds, and 30 seconds for a
    /// child process or a byte stream.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    pub(crate) fn timeout(&self, peer: &GrpcPeer) -> Duration {
        let usual = if peer.is_stream() {
            STREAM_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        self.timeout.unwrap_or(usual)
    }

    /// Sets the `:authority` of all calls, by which proxies select a server. With TLS, the certificate
    /// must have this name, unless `ClientTls::server_name` sets another one.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` unless the text is a host, with or without a port.
    pub fn authority(mut self, authority: &str) -> Result<Self> {
        let parsed = authority.parse().ok().filter(|_| !authority.contains('@'));
        let invalid = || Status::invalid_argument("the authority must be `host` or `host:port`");
        self.origin.authority = Some(parsed.ok_or_else(invalid)?);
        Ok(self)
    }

    fn authority_of<'a>(&'a self, peer: &'a GrpcPeer) -> &'a Authority {
        self.origin.authority.as_ref().unwrap_or(&peer.authority)
    }

    /// Puts a path before that of each method, for servers that are mounted below it.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` unless the text is a path without a query.
    pub fn path_prefix(mut self, prefix: &str) -> Result<Self> {
        let path = format!("/{}", prefix.trim_matches('/'));
        let parsed = path.parse().ok().filter(|_| !path.contains(['?', '#']));
        let invalid = || Status::invalid_argument("the prefix must be a path such as `/rpc`");
        self.origin.prefix = Some(parsed.ok_or_else(invalid)?);
        Ok(self)
    }

    /// Names the application at the beginning of the header `user-agent`, as in `shop/1.2`.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the text contains control characters.
    pub fn user_agent(mut self, application: &str) -> Result<Self> {
        let value = HeaderValue::from_str(format!("{application} {USER_AGENT}").trim_start());
        let invalid =
            |_| Status::invalid_argument("a user agent cannot contain control characters");
        Arc::make_mut(&mut self.options).user_agent = Some(value.map_err(invalid)?);
        Ok(self)
    }

    /// Connects directly, even if `HTTPS_PROXY` or `HTTP_PROXY` names a proxy.
    #[must_use]
    pub fn without_proxy(mut self) -> Self {
        self.uses_proxy = false;
        self
    }

    /// Sets the trusted root certificates for servers at `https` addresses, and the client certificate. Prefer
    /// [`Connecting::tls`](crate::setup::Connecting::tls), unless you use the connector without `connect`.
    ///
    /// The connector then refuses every address without TLS.
    #[cfg(feature = "grpc-tls")]
    #[must_use]
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.tls = Some(tls);
        self
    }

    #[allow(clippy::unused_self, reason = "TLS is a feature")]
    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "grpc-tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "grpc-tls"))]
        false
    }

    /// Refuses plain text if the connector was given TLS.
    pub(crate) fn check(&self, peer: &GrpcPeer) -> Result<()> {
        if peer.is_tls() || !self.has_tls() {
            return Ok(());
        }
        let remedy = if peer.is_local() {
            "local sockets and byte streams have no TLS, so remove `.tls(..)`".to_owned()
        } else {
            format!("write https://{}, or remove `.tls(..)`", peer.authority)
        };
        let message = format!("the client was given TLS, but {peer} would be plain text; {remedy}");
        Err(Status::invalid_argument(message).with_not_accepted())
    }

    /// Sets the time for which calls survive an outage. The default is 75 seconds. Pools send new calls elsewhere
    /// after 20 seconds.
    #[must_use]
    pub const fn max_silence(mut self, limit: Duration) -> Self {
        self.max_silence = Some(limit);
        self
    }

    pub(crate) fn or_max_silence(self, limit: Option<Duration>) -> Self {
        Self {
            max_silence: self.max_silence.or(limit),
            ..self
        }
    }

    /// Sends keep-alive pings to silent servers. Pings detect a server process that hangs while its operating system still responds.
    /// Without pings, TCP detects a lost host or link after [`max_silence`](Self::max_silence).
    ///
    /// gRPC servers close connections that receive too many pings. This connector stays within the default limits of gRPC servers: after a
    /// few pings without a message from the server, it waits five minutes between pings, or two hours if no call is in flight. If your
    /// servers allow more pings, set [`permitted_ping_interval`](Self::permitted_ping_interval).
    #[must_use]
    pub fn keep_alive(mut self, keep_alive: KeepAlive) -> Self {
        self.keep_alive = Some(keep_alive);
        self
    }

    /// Sets whether [`keep_alive`](Self::keep_alive) sends pings while no call is in flight. The default is `true`.
    #[must_use]
    pub fn keep_alive_without_calls(mut self, without_calls: bool) -> Self {
        self.ping_rules.only_with_calls = !without_calls;
        self
    }

    /// Sets the minimum interval between pings that the servers allow, with and without calls in flight.
    /// [`GrpcServer`](crate::transport::grpc::GrpcServer) has no minimum, so [`Duration::ZERO`] is fine for it. The default is 300
    /// seconds, and 7200 seconds without calls.
    #[must_use]
    pub fn permitted_ping_interval(mut self, interval: Duration) -> Self {
        self.ping_rules.permitted_interval = Some(interval);
        self
    }

    /// Sets the encodings in which compressed responses are accepted. The default is [`Encoding::ALL`].
    #[must_use]
    pub fn accept_compressed(mut self, encodings: &[Encoding]) -> Self {
        Arc::make_mut(&mut self.options).set_accept(encodings);
        self
    }

    /// Opens a single connection to `peer`. The connection is not reopened after it ends.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason if the connection cannot be opened, and `INVALID_ARGUMENT` if the connector has TLS and
    /// the address has none.
    pub async fn dial(&self, peer: &GrpcPeer) -> Result<GrpcConnection> {
        self.check(peer)?;
        let refusal = OnceLock::new();
        let limit = self.timeout(peer);
        let dialled = timeout(limit, self.open(peer, &refusal)).await;
        let refusal = refusal
            .into_inner()
            .filter(|_| !matches!(dialled, Ok(Ok(_))));
        self.refusals.note(&peer.without_address(), refusal);
        let because = match dialled {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) if !peer.is_local() && error.to_string().contains("refused") => {
                format!("{error}; is the server running, and is the port right?").into()
            }
            Ok(Err(error)) => error,
            Err(_) if peer.is_stream() => format!(
                "the server did not answer within {limit:?} \
                 (`GrpcConnector::connect_timeout`); \
                 does it serve with `.stdio()` or `.stream(..)`?"
            )
            .into(),
            Err(_) => no_answer(limit).into(),
        };
        let through = match self.proxy(peer) {
            Ok(Some(proxy)) if !because.to_string().contains("proxy") => {
                format!(" through {proxy}")
            }
            _ => String::new(),
        };
        Err(
            Status::unavailable(format!("cannot reach {peer}{through}: {because}"))
                .with_source(because)
                .with_not_accepted(),
        )
    }

    /// Opens a connection without TLS on a byte stream. Benchmarks use it to make calls in memory.
    #[doc(hidden)]
    pub async fn dial_over(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<GrpcConnection> {
        let peer = "http://localhost".parse()?;
        self.check(&peer)?;
        let settings = self.settings(&peer, None, &io);
        let opened = GrpcConnection::open(io, settings).await;
        opened.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Returns the reason if the last attempt to connect to `peer` reached a server, and one of the two sides refused the certificate or the
    /// key of the other.
    ///
    /// The error of the attempt has the same reason. Use this method for connections that a [`Pool`](crate::Pool) opens. Clones of the
    /// connector share the reasons.
    #[must_use]
    pub fn refusal(&self, peer: &GrpcPeer) -> Option<String> {
        self.refusals.of(&peer.without_address())
    }

    /// Opens a connection, or stores the reason in `refusal` if a certificate or a key was refused.
    async fn open(
        &self,
        peer: &GrpcPeer,
        refusal: &OnceLock<String>,
    ) -> Result<GrpcConnection, Box<dyn std::error::Error + Send + Sync>> {
        if !peer.pins.is_empty() && !peer.is_tls() {
            return Err("a server proves its key (GrpcPeer::key) only with TLS; call it at an https address".into());
        }
        if let Some(process) = &self.process
            && !peer.local.as_ref().is_some_and(LocalTarget::is_own_stream)
        {
            if peer.is_tls() || peer.is_local() {
                return Err(
                    "a simulation has no TLS, no local sockets and no child processes; use an http address".into(),
                );
            }
            return simulated!(process, {
                let to = peer
                    .address
                    .map_or_else(|| process.resolve(peer.host(), peer.port()), Ok)?;
                let (stream, from) = process.connect_tcp(to).await?;
                let settings = self.settings(peer, Some((from, to)), &stream);
                Box::pin(Arc::clone(process).run(GrpcConnection::open(stream, settings))).await
            });
        }
        if let Some(local) = &peer.local {
            let stream = local.open().await?;
            return GrpcConnection::open(stream, self.settings(peer, None, &())).await;
        }
        let proxy = self.proxy(peer)?;
        let addresses = match (&proxy, peer.address) {
            (Some(proxy), _) => tunnel::addresses(proxy).await?,
            (None, Some(address)) => vec![address],
            (None, None) => lookup_host((peer.host(), peer.port())).await?.collect(),
        };
        happy_eyeballs::first(addresses, |address, progress| {
            self.open_at(peer, proxy.as_ref(), address, progress, refusal)
        })
        .await
    }

    fn proxy(&self, peer: &GrpcPeer) -> Result<Option<Proxy>, String> {
        if self.process.is_some() {
            return Ok(None);
        }
        if self.uses_proxy {
            peer.find_proxy()
        } else {
            Ok(None)
        }
    }

    fn settings(
        &self,
        peer: &GrpcPeer,
        addresses: Option<(SocketAddr, SocketAddr)>,
        io: &dyn std::any::Any,
    ) -> Settings {
        let max_silence = KeepAlive::limit(self.keep_alive, self.max_silence);
        let tcp = Tcp::watch(io, max_silence, 1);
        // Where the system does not report a silence, only pings can make a server suspect.
        // A program that sets a limit also means a server whose process hangs.
        let needs_pings = || {
            self.max_silence.is_some()
                || peer.is_stream()
                || tcp.as_ref().is_some_and(|it| it.silence().is_none())
        };
        Settings {
            origin: Origin {
                scheme: Some(peer.scheme.clone()),
                authority: Some(self.authority_of(peer).clone()),
                prefix: self.origin.prefix.clone(),
            },
            options: Arc::clone(&self.options),
            keep_alive: self
                .keep_alive
                .or_else(|| needs_pings().then(|| KeepAlive::within(max_silence))),
            rules: self.ping_rules.clone(),
            max_silence,
            tcp,
            addresses,
            is_replaceable: !peer.is_stream(),
            // Only gRPC has a prefix of paths, and a list of accepted encodings.
            link_name: (peer.is_local()
                && self.origin.prefix.is_none()
                && self.options.accepts_all())
            .then(|| peer.to_string()),
        }
    }

    async fn open_at(
        &self,
        peer: &GrpcPeer,
        proxy: Option<&Proxy>,
        address: SocketAddr,
        progress: Progress,
        refusal: &OnceLock<String>,
    ) -> Result<GrpcConnection, Box<dyn std::error::Error + Send + Sync>> {
        let stream = match proxy {
            Some(proxy) => tunnel::open(proxy, address, &peer.destination()).await?,
            None => TcpStream::connect(address).await?,
        };
        progress.made();
        // Disables Nagle's algorithm, so that small requests do not wait for acknowledgements of earlier ones.
        stream.set_nodelay(true)?;

        let settings = self.settings(
            peer,
            stream.local_addr().ok().map(|it| (it, address)),
            &stream,
        );
        if !peer.is_tls() {
            return GrpcConnection::open(stream, settings).await;
        }
        #[cfg(feature = "grpc-tls")]
        if let Some(tls) = &self.tls {
            let opened = async {
                let host = self.authority_of(peer).host();
                let (stream, key) = tls.connect(host.trim_matches(['[', ']']), stream).await?;
                // Checked before anything is sent on the stream.
                if let Err(problem) = peer.pins.check(key.as_ref()) {
                    let _ = refusal.set(problem.clone());
                    return Err(problem.into());
                }
                progress.made();
                GrpcConnection::open(stream, settings).await
            };
            return opened.await.inspect_err(|error| {
                if is_certificate_refusal(&**error) {
                    let _ = refusal.set(error.to_string());
                }
            });
        }
        let _ = refusal;
        Err(
            "an https address needs TLS: enable the feature grpc-tls, and set GrpcConnector::tls; for plain text, write http://"
                .into(),
        )
    }
}

impl Connect for GrpcConnector {
    type Peer = GrpcPeer;
    type Connection = GrpcConnection;

    async fn connect(&self, peer: &GrpcPeer) -> Result<GrpcConnection> {
        self.dial(peer).await
    }

    async fn closed(connection: &GrpcConnection) -> Status {
        // This is the status of later calls. A link reports that of the calls in flight.
        let status = connection.lifecycle().unfit().await;
        match connection.lifecycle().end() {
            Some(_) => status.with_not_accepted(),
            None => status,
        }
    }

    fn max_calls(connection: &GrpcConnection) -> usize {
        connection.max_calls()
    }

    fn resolve(&self, peer: &GrpcPeer) -> Option<BoxFuture<'static, Result<Vec<GrpcPeer>>>> {
        if peer.address.is_some() || peer.is_local() || peer.host().parse::<IpAddr>().is_ok() {
            return None;
        }
        // Often only the proxy can look the name up.
        if !matches!(self.proxy(peer), Ok(None)) {
            return None;
        }
        if let Some(process) = &self.process {
            let found = process
                .resolve(peer.host(), peer.port())
                .map(|it| vec![peer.clone().at(it)]);
            return Some(Box::pin(async { Ok(found?) }));
        }
        let peer = peer.clone();
        Some(Box::pin(async move {
            let found = lookup_host((peer.host(), peer.port())).await;
            let found = found.map_err(|error: io::Error| {
                Status::unavailable(error.to_string()).with_source(error)
            })?;
            Ok(found.map(|address| peer.clone().at(address)).collect())
        }))
    }
}

/// Address of a server: `http://host:port`, or `https://host:port` for TLS. The default port is 80 or 443. On Unix, `unix:path` is a
/// socket in the file system, and `local:name` is a [local socket](crate::guide::local) on any system.
/// `dns:///host:port` uses TLS, except for a host on loopback with another port than the default, 443.
///
/// A host name may resolve to several addresses. [`GrpcConnector::dial`] connects to the first address that responds. A
/// [`Pool`](crate::Pool) connects to all of them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct GrpcPeer {
    scheme: Scheme,
    authority: Authority,
    /// Address to connect to, in place of the addresses of the host name.
    address: Option<SocketAddr>,
    /// Socket or stream to connect to, in place of the host.
    local: Option<LocalTarget>,
    pins: Pins,
}

impl GrpcPeer {
    /// Returns a server that runs as a child process. Prefer [`Connecting::child`](crate::setup::Connecting::child), which keeps a pool
    /// from ending an idle child or starting a second.
    ///
    /// The first connection starts `command`. After its end, connecting fails, because another child would lack its state. Errors call the
    /// server `name`.
    #[must_use]
    pub fn child(name: impl Into<String>, command: std::process::Command) -> Self {
        Self::local(LocalTarget::child(name.into(), command, false))
    }

    /// Waits until the processes of a [`child`](Self::child) have exited. Call it after you have closed the channel.
    ///
    /// A child that stays is killed after 5 seconds. The wait ends after 6 seconds if a call is still in flight.
    ///
    /// # Errors
    /// Fails unless the child has exited with status 0.
    pub async fn exited(&self) -> Result<()> {
        match &self.local {
            Some(target) => target.closed().await,
            None => Ok(()),
        }
    }

    pub(crate) fn local(target: LocalTarget) -> Self {
        Self {
            local: Some(target),
            ..Self::new(Scheme::HTTP, Authority::from_static("localhost"))
        }
    }

    fn new(scheme: Scheme, authority: Authority) -> Self {
        Self {
            scheme,
            authority,
            address: None,
            local: None,
            pins: Pins::default(),
        }
    }

    /// Returns whether the server has a local socket or a byte stream instead of a network address.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        self.local.is_some()
    }

    const fn is_stream(&self) -> bool {
        matches!(self.local, Some(LocalTarget::Stream(_)))
    }

    /// Returns whether the connection uses TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    /// Sets whether the connection uses TLS. A Unix socket never does.
    #[must_use]
    pub fn with_tls(mut self, is_tls: bool) -> Self {
        if !self.is_local() {
            self.scheme = if is_tls { Scheme::HTTPS } else { Scheme::HTTP };
        }
        self
    }

    /// Describes the HTTP proxy that the environment names for this peer, without its password.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the variable is not the URL of a proxy.
    pub fn proxy(&self) -> Result<Option<String>> {
        let proxy = self.find_proxy().map_err(Status::invalid_argument)?;
        Ok(proxy.map(|it| it.to_string()))
    }

    fn is_loopback(&self) -> bool {
        match self.host().parse::<IpAddr>() {
            Ok(ip) => ip.to_canonical().is_loopback(),
            Err(_) => self.host().eq_ignore_ascii_case("localhost"),
        }
    }

    fn find_proxy(&self) -> Result<Option<Proxy>, String> {
        if self.is_local() || self.address.is_some_and(|it| it.ip().is_loopback()) {
            return Ok(None);
        }
        Proxy::of(self.authority.as_str(), self.is_tls())
    }

    /// Returns the host and the port to which a proxy connects.
    fn destination(&self) -> String {
        let named = || format!("{}:{}", self.authority.host(), self.port());
        self.address.map_or_else(named, |it| it.to_string())
    }

    /// Returns the path of the socket, if the address begins with `unix:` or `local:`.
    #[must_use]
    pub fn unix_path(&self) -> Option<&std::path::Path> {
        self.local.as_ref()?.path().map(AsRef::as_ref)
    }

    /// Returns the host name or IP address. IPv6 addresses have no brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }

    /// Sets the IP address and port to connect to, without a DNS lookup. The server's certificate must still match the original host name.
    #[must_use]
    pub fn at(mut self, address: SocketAddr) -> Self {
        self.address = Some(address);
        self
    }

    /// Requires that the server proves this Ed25519 key with its certificate. The certificate must still be valid for the host name.
    ///
    /// Without a key, every server is accepted that has a certificate for this name from a trusted authority. That is too weak if the
    /// authority also signs certificates for clients, or if several servers share a name, such as `127.0.0.1`.
    ///
    /// If the method is called several times, the server must prove one of the keys. Use this while a server changes its key. Servers
    /// without TLS prove no key: connections to them fail. A server whose certificate has another kind of key proves an Ed25519 key only
    /// with a `key_link` in the certificate. Otherwise, require the key of the certificate with [`key_id`](Self::key_id).
    #[must_use]
    pub fn key(self, key: [u8; 32]) -> Self {
        self.key_id(KeyId::Ed25519(key))
    }

    /// Requires that the server proves the key with this id, which can be of any kind. [`key`](Self::key) describes the details.
    #[must_use]
    pub fn key_id(mut self, key: KeyId) -> Self {
        self.pins.add(key);
        self
    }

    /// Returns the peer as it was before its host name was resolved.
    fn without_address(&self) -> Self {
        Self {
            address: None,
            ..self.clone()
        }
    }

    /// Returns the port, or the default port of the scheme if the address has none.
    #[must_use]
    pub fn port(&self) -> u16 {
        let usual = if self.is_tls() { 443 } else { 80 };
        self.authority.port_u16().unwrap_or(usual)
    }
}

/// Creates an address without TLS.
impl From<SocketAddr> for GrpcPeer {
    fn from(address: SocketAddr) -> Self {
        let authority = address.to_string().parse();
        Self::new(
            Scheme::HTTP,
            authority.expect("an address and a port are an authority"),
        )
    }
}

impl TryFrom<Uri> for GrpcPeer {
    type Error = Status;

    fn try_from(uri: Uri) -> Result<Self> {
        let invalid = |what: &str| {
            let text = without_secrets(&uri.to_string());
            Status::invalid_argument(format!(
                "{text:?} is not the address of a gRPC server: {what}; expected http://host:port or https://host:port"
            ))
        };
        let scheme = match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTP || *scheme == Scheme::HTTPS => scheme.clone(),
            Some(_) => return Err(invalid("its scheme is neither http nor https")),
            None => return Err(invalid("it has no scheme")),
        };
        let Some(authority) = uri
            .authority()
            .filter(|authority| !authority.host().is_empty())
        else {
            return Err(invalid("it has no host"));
        };
        if authority.as_str().contains('@') {
            return Err(invalid("it contains a user name"));
        }
        // A ticket would otherwise reach name servers, proxies and logs.
        if authority
            .host()
            .split('.')
            .any(|label| label.len() > MAX_LABEL_BYTES)
        {
            return Err(invalid(
                "its host is too long for a name, and a ticket needs no scheme",
            ));
        }
        let port = authority.as_str().strip_prefix(authority.host());
        let has_port = port.is_some_and(|port| !port.is_empty());
        if has_port && authority.port_u16().is_none_or(|port| port == 0) {
            return Err(invalid("its port is not a number from 1 to 65535"));
        }
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(invalid("it has a path"));
        }
        Ok(Self::new(scheme, authority.clone()))
    }
}

impl FromStr for GrpcPeer {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self> {
        if let Some(local) = LocalTarget::parse(text.trim())? {
            return Ok(Self::local(local));
        }
        if let Some(rest) = text.trim().strip_prefix("dns:") {
            let name = rest.strip_prefix("///").unwrap_or(rest);
            if name.starts_with('/') {
                return Err(Status::invalid_argument(
                    "a target cannot name its DNS server; expected dns:///host:port",
                ));
            }
            let mut peer: Self = format!("https://{name}").parse()?;
            if peer.authority.port().is_none() {
                peer = format!("https://{}:443", peer.authority).parse()?;
            }
            let is_tls = peer.port() == 443 || !peer.is_loopback();
            return Ok(peer.with_tls(is_tls));
        }
        // `http` would drop the rest. The text is not repeated, since `#` may be in a password.
        if text.contains('#') {
            return Err(Status::invalid_argument(
                "the address of a gRPC server cannot contain `#`; expected http://host:port",
            ));
        }
        let uri: Uri = text.trim().parse().map_err(|error| {
            let text = without_secrets(text);
            Status::invalid_argument(format!(
                "{text:?} is not the address of a gRPC server: {error}"
            ))
        })?;
        uri.try_into()
    }
}

impl fmt::Debug for GrpcPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for GrpcPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(local) = &self.local {
            return local.fmt(f);
        }
        write!(f, "{}://{}", self.scheme, self.authority)?;
        match self.address {
            Some(address) => write!(f, " at {address}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn a_printed_socket_has_the_same_path() {
        for text in ["unix:a", "unix:///a", "unix:////a"] {
            let peer: GrpcPeer = text.parse().unwrap();
            assert_eq!(peer.to_string().parse::<GrpcPeer>().unwrap(), peer);
        }
    }

    #[test]
    fn addresses_are_read() {
        for (text, host, port, tls) in [
            ("http://127.0.0.1:50051", "127.0.0.1", 50051, false),
            ("https://example.org", "example.org", 443, true),
            ("http://[::1]:7/", "::1", 7, false),
            ("http://example.org", "example.org", 80, false),
            ("dns:///example.org:50051", "example.org", 50051, true),
            ("dns:192.0.2.1:80", "192.0.2.1", 80, true),
            ("dns:///localhost.example:7", "localhost.example", 7, true),
            ("dns:///localhost", "localhost", 443, true),
            ("dns:///localhost:7", "localhost", 7, false),
            ("dns:///[::1]:7", "::1", 7, false),
        ] {
            let peer: GrpcPeer = text.parse().unwrap();
            assert_eq!((peer.host(), peer.port(), peer.is_tls()), (host, port, tls));
        }
        let address: SocketAddr = "[::1]:50051".parse().unwrap();
        assert_eq!(GrpcPeer::from(address).to_string(), "http://[::1]:50051");
        for (text, says) in [
            ("127.0.0.1:50051", "scheme"),
            ("ftp://host", "scheme"),
            ("http://user@host:1", "user"),
            ("http://host/path", "path"),
            ("http://host:99999", "port"),
            ("http://host#a:7", "`#`"),
            ("http://host:0", "port"),
            ("https://[::1]:", "port"),
            ("", "address"),
        ] {
            let status = text.parse::<GrpcPeer>().unwrap_err();
            assert!(status.message().contains(says), "{status}");
        }
    }
}
