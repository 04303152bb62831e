//! [`Remote`]: a target, and the sockets and connections to reach it.

use std::{path::PathBuf, time::Duration};

use blixard_rpc::{
    Channel, Code, Connect, NetworkConfig, Pool, PoolConfig, PooledChannel, Reach, Relay,
    transport::{
        grpc::{GrpcConnector, KeepAlive},
        iroh::{
            CONNECT_TIMEOUT, Congestion, Endpoint, IrohConnection, IrohConnector, LivenessConfig,
            ROAMING_TIMEOUT, SecretKey,
        },
    },
};
use clap::Args;
use iroh::TransportAddr;
use tokio::time::timeout;

use super::sizes::SizeArgs;
use super::{
    address::{Address, has_scheme},
    credentials::{Credentials, read_key},
    saved::Saved,
};
use crate::{
    duration,
    error::{Error, Exit, Result, is_about_ticket, is_refusal},
};

#[derive(Args, Debug)]
pub(crate) struct TargetArgs {
    /// Ticket, http://, https://, local: or unix: address, saved name, or key with --internet
    #[arg(required = true)]
    pub(crate) target: Option<String>,

    /// Start the target as a command that serves on its standard input and output, such as 'ssh host ./agent'
    // A flag instead of a scheme, because scripts pass the tickets of strangers as the target.
    #[arg(long, conflicts_with_all = ["plaintext", "insecure", "cacert", "cert", "servername"], help_heading = "Connection")]
    exec: bool,
    #[command(flatten)]
    credentials: Credentials,
    /// Time limit for connecting [default: 5s, or 30s with --exec; calls over iroh wait 20s for a silent host]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, help_heading = "Connection")]
    connect_timeout: Option<Duration>,
    /// Time after which the connection to a silent peer is closed [default: 75s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, help_heading = "Connection")]
    pub(crate) max_silence: Option<Duration>,
    /// Interval of the pings while calls wait, over iroh [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, help_heading = "Connection")]
    ping_interval: Option<Duration>,
    /// Congestion control over iroh: auto, cubic, bbr or bbr3
    #[arg(long, value_name = "NAME", default_value = "auto", value_parser = congestion, help_heading = "Connection")]
    congestion: Congestion,
    /// Send everything over iroh through the relay, and use no UDP
    #[arg(long, help_heading = "Connection")]
    pub(crate) relay_only: bool,
    /// Ask Cloudflare, Google and Quad9 if the name servers of the system fail [default: only with --internet]
    #[arg(long, help_heading = "Connection")]
    public_dns: bool,
    /// Ask only the name servers of the system, also with --internet
    #[arg(long, conflicts_with = "public_dns", help_heading = "Connection")]
    no_public_dns: bool,
    /// Read host:port as http://host:port, as grpcurl does
    #[arg(long, help_heading = "Connection")]
    plaintext: bool,
    /// Accept any certificate over https; anyone on the path can then read and change the calls
    #[arg(long, conflicts_with = "plaintext", help_heading = "Connection")]
    pub(crate) insecure: bool,
    /// Authority of gRPC calls, and the default of --servername [default: that of the address]
    #[arg(long, value_name = "HOST", help_heading = "Connection")]
    authority: Option<String>,
    /// Beginning of the user agent of gRPC calls
    #[arg(long, value_name = "TEXT", help_heading = "Connection")]
    user_agent: Option<String>,
    #[command(flatten)]
    pub(crate) sizes: SizeArgs,
}

impl TargetArgs {
    /// Returns the time limit for one step of connecting.
    pub(crate) fn step_timeout(&self) -> Duration {
        self.connect_timeout.unwrap_or(if self.exec {
            START_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        })
    }

    /// Returns the settings of iroh, except for the relays.
    pub(crate) fn network(&self, credentials: &Credentials) -> Result<NetworkConfig> {
        let network = credentials
            .network()?
            .congestion(self.congestion)
            .relay_only(self.relay_only)
            .public_dns(self.public_dns || credentials.internet && !self.no_public_dns);
        let or = LivenessConfig::default();
        Ok(match (self.ping_interval, self.max_silence) {
            (None, None) => network,
            (interval, timeout) => network.liveness(LivenessConfig {
                interval: interval.unwrap_or(or.interval),
                timeout: timeout.unwrap_or(or.timeout),
            }),
        })
    }

    /// Returns the address, and the credentials of the arguments and of the saved target.
    pub(crate) fn resolve(&self) -> Result<(Address, Credentials)> {
        let text = self.target.as_deref().unwrap_or_default();
        if self.exec {
            return Ok((Address::child(text)?, self.credentials.clone()));
        }
        let Saved {
            mut target,
            credentials,
        } = Saved::resolve(text)?;
        let credentials = self.credentials.clone().or(credentials);
        let has_tls = credentials.has_tls() || self.insecure;
        if (self.plaintext || has_tls) && target.contains(':') && !has_scheme(&target) {
            target.insert_str(
                0,
                if self.plaintext {
                    "http://"
                } else {
                    "https://"
                },
            );
        }
        let mut address = Address::parse(&target)?;
        if matches!(address, Address::Iroh(_))
            && (self.authority.is_some() || self.user_agent.is_some())
        {
            return Err(Error::usage(
                "--authority and --user-agent need the address of a gRPC server",
            ));
        }
        if let Address::Grpc(peer) = &mut address
            && target.starts_with("dns:")
            && (self.plaintext || has_tls)
        {
            *peer = peer.clone().with_tls(!self.plaintext);
        }
        if has_tls && !matches!(&address, Address::Grpc(peer) if peer.is_tls()) {
            return Err(Error::usage(
                "--insecure, --cacert, --cert and --servername need an https:// address; for a relay, use --relay-ca",
            ));
        }
        if !credentials.internet
            && matches!(&address, Address::Iroh(peer) if peer.address().is_empty())
        {
            return Err(Error::usage(
                "a key has no address; pass the server's ticket, create one with `blixard ticket new KEY` and --address \
                 or --relay, or add --internet to ask the public lookup of n0",
            ));
        }
        Ok((address, credentials))
    }

    /// Opens the sockets for the target, without connecting.
    pub(crate) async fn open(&self) -> Result<Remote> {
        let (address, credentials) = self.resolve()?;
        Ok(Remote(match address {
            Address::Iroh(peer) => {
                let key_file = credentials.key_path();
                let key = key_file
                    .as_deref()
                    .map_or_else(|| Ok(SecretKey::generate()), read_key)?;
                let network = self.network(&credentials)?;
                let network = if credentials.internet {
                    network.reach(Reach::Internet)
                } else {
                    network.reach_of(peer.address())
                };
                network.check().map_err(Error::rejected)?;
                // The settings have taken any token from the ticket, so that no message shows it.
                let peer = peer.ticket().parse()?;
                let endpoint = network.endpoint().secret_key(key).bind().await;
                let endpoint = endpoint.map_err(|error| {
                    Error::failed(format!("cannot open a UDP socket: {error:#}"))
                })?;
                let mut connector = IrohConnector::new(endpoint.clone()).network(network.clone());
                if let Some(limit) = self.connect_timeout {
                    connector = connector.connect_timeout(limit);
                }
                Transport::Iroh {
                    channel: self.pooled(connector.clone(), peer),
                    connector,
                    endpoint,
                    network,
                    key_file,
                }
            }
            Address::Grpc(peer) => {
                let max_silence = self.max_silence.unwrap_or(ROAMING_TIMEOUT);
                let mut connector = GrpcConnector::new()
                    .max_silence(max_silence)
                    .connect_timeout(self.step_timeout())
                    .keep_alive(KeepAlive::within(max_silence))
                    .keep_alive_without_calls(false);
                if peer.is_tls() {
                    connector = connector.tls(credentials.tls(self.insecure)?);
                }
                if let Some(authority) = &self.authority {
                    connector = connector.authority(authority).map_err(Error::rejected)?;
                }
                if let Some(agent) = &self.user_agent {
                    connector = connector.user_agent(agent).map_err(Error::rejected)?;
                }
                Transport::Grpc(self.pooled(connector, peer))
            }
        }))
    }

    fn pooled<C: Connect>(&self, connector: C, peer: C::Peer) -> PooledChannel<C> {
        let mut config = PoolConfig::default();
        // The connector ends an attempt first, because it knows the cause.
        config.connect_timeout += self.connect_timeout.unwrap_or_default();
        config.backoff.longest = MAX_BACKOFF;
        if self.exec {
            // A child keeps state, so all calls go to the same one.
            (config.max_connections, config.idle_timeout) = (1, Duration::MAX);
            config.connect_timeout += START_TIMEOUT;
        }
        Pool::with_config(connector, config)
            .without_retries()
            .channel(peer)
    }
}

#[derive(Debug)]
pub(crate) struct Remote(pub(crate) Transport);

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a command has one target")]
pub(crate) enum Transport {
    Iroh {
        channel: PooledChannel<IrohConnector>,
        connector: IrohConnector,
        endpoint: Endpoint,
        network: NetworkConfig,
        /// `None` for a temporary key.
        key_file: Option<PathBuf>,
    },
    Grpc(PooledChannel<GrpcConnector>),
}

impl Remote {
    /// Returns a channel for calls by path, which reconnects on its own.
    pub(crate) fn channel(&self) -> Channel {
        match &self.0 {
            Transport::Iroh { channel, .. } => Channel::new(Relay::new(channel.clone())),
            Transport::Grpc(channel) => Channel::new(Relay::new(channel.clone())),
        }
    }

    /// Waits for a connection.
    pub(crate) async fn ready(&self) -> Result<()> {
        let ready = match &self.0 {
            Transport::Iroh { channel, .. } => channel.ready().await,
            Transport::Grpc(channel) => channel.ready().await,
        };
        ready.map_err(|status| Error::from(status).not_connected())
    }

    /// Adds the next step to errors that the connection or the key has caused.
    pub(crate) fn advise(&self, mut error: Error) -> Error {
        error.message = error
            .message
            .replace("ClientTls::mutual", "--cert and --cert-key")
            .replace("ClientTls::server_name", "--servername")
            .replace("`GrpcConnector::connect_timeout`", "--connect-timeout");
        error.message += match (error.code, &self.0) {
            (Some(Code::Unavailable), _) if error.exit == Exit::Unreachable => {
                " (`blixard doctor` checks each step)"
            }
            (Some(code), Transport::Iroh { key_file: None, .. })
                if is_refusal(code) && !is_about_ticket(&error.message) =>
            {
                " (the call had a temporary key; pass --key-file, or run `blixard key new` and have that key allowed)"
            }
            _ => "",
        };
        error
    }

    /// Tells the server that the connections end, so that it cancels the calls in flight at once.
    ///
    /// Fails if a child process has not exited successfully.
    pub(crate) async fn close(&self) -> Result<()> {
        // Calls by path are never one-way, so their callers have received all errors.
        let _ = self.channel().close().await;
        match &self.0 {
            Transport::Iroh { endpoint, .. } => {
                let _ = timeout(CLOSE_TIME, endpoint.close()).await;
                Ok(())
            }
            Transport::Grpc(channel) => Ok(channel.peer().exited().await?),
        }
    }
}

/// Returns `direct` or `relayed`, and the address that a connection uses at the moment.
pub(crate) fn path_of(connection: &IrohConnection) -> (&'static str, String) {
    let paths = connection.link().connection().paths();
    let path = paths.iter().min_by_key(|path| !path.is_selected());
    match path.as_ref().map(|path| path.remote_addr()) {
        Some(TransportAddr::Ip(address)) => ("direct", address.to_string()),
        Some(TransportAddr::Relay(url)) => (
            "relayed",
            blixard_rpc::status::without_secrets(url.as_str()),
        ),
        _ => ("unknown", String::new()),
    }
}

fn congestion(text: &str) -> Result<Congestion, String> {
    let parsed = text.parse();
    parsed.map_err(|status: blixard_rpc::Status| status.message().to_owned())
}

/// Time for a child to answer. A user may have to type a password for `ssh`.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest pause between attempts to connect. A proxy has only one server, and should find it soon after a restart.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Time to send the last packet. The server's confirmation is not needed.
const CLOSE_TIME: Duration = Duration::from_millis(20);
