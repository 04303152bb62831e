//! Creates a [`ServiceRunner`] from a configuration: reads files and binds addresses.

#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
use std::path::Path;

#[cfg(feature = "grpc")]
use super::grpc::{Compression, GrpcLimits, GrpcSettings, TlsSettings, WebOrigins};
#[cfg(feature = "iroh")]
use super::settings::{IrohSettings, Relays};
use super::{error::ConfigError, settings::RunnerConfig};
#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
use crate::platform::key_file;
#[cfg(feature = "iroh")]
use crate::runner::UdpPort;
use crate::size_limits::SizeLimits;
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConfig, GrpcServer, KeepAlive};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{
    ALPN, Builder, Endpoint, IrohServer, NetworkConfig, Reach, SecretKey, explain_bind,
};
use crate::{
    runner::{Migration, ServiceRunner, Transport, service_runner::mistake},
    server::Router,
};

impl super::server::ServerConfig {
    /// Creates a runner for `router`, and binds its addresses. Limits in the file replace those of the router.
    ///
    /// # Errors
    /// Returns the errors of [`RunnerConfig::runner`].
    pub async fn runner(&self, mut router: Router) -> Result<ServiceRunner, ConfigError> {
        if self.limits != SizeLimits::new() {
            router = router.limits(self.limits);
        }
        #[cfg(feature = "iroh")]
        let router = self
            .network
            .max_silence()
            .into_iter()
            .fold(router, Router::max_silence);
        let config = &self.runner;
        let runner = config.checked(router)?;
        #[cfg(feature = "iroh")]
        let runner = config.with_iroh(runner, self.network.clone()).await?;
        config.with_grpc(runner).await
    }
}

impl RunnerConfig {
    /// Creates a runner for `router`, and binds its addresses. Prefer [`ServerConfig::runner`](super::ServerConfig::runner), which also
    /// applies size limits and the settings of relays.
    ///
    /// Call [`ServiceRunner::start`] to serve.
    ///
    /// # Errors
    /// Fails if the migration strategy names a service that does not exist or leaves a service without a transport that is served, if a
    /// file cannot be read, or if an address cannot be bound. Each error names its key.
    pub async fn runner(&self, router: Router) -> Result<ServiceRunner, ConfigError> {
        let runner = self.checked(router)?;
        #[cfg(feature = "iroh")]
        let runner = self.with_iroh(runner, self.iroh.network()).await?;
        self.with_grpc(runner).await
    }

    #[cfg(feature = "iroh")]
    async fn with_iroh(
        &self,
        runner: ServiceRunner,
        network: NetworkConfig,
    ) -> Result<ServiceRunner, ConfigError> {
        if !self.mode.serves(Transport::Iroh) {
            return Ok(runner);
        }
        Ok(runner.iroh_on(
            self.iroh.open(&network).await?,
            Some(network),
            IrohServer::new,
        ))
    }

    /// Creates a runner that serves on an existing iroh endpoint, for example because the process also dials with this endpoint. Create the
    /// endpoint with [`IrohSettings::bind`] or [`IrohSettings::builder`]. `server` creates the server, for example [`IrohServer::new`]. The
    /// endpoint is not served in [`Mode::Grpc`](crate::runner::Mode::Grpc).
    ///
    /// # Errors
    /// Returns the same errors as [`runner`](Self::runner).
    #[cfg(feature = "iroh")]
    pub async fn runner_on(
        &self,
        router: Router,
        endpoint: Endpoint,
        server: impl FnOnce(Router) -> IrohServer + Send + 'static,
    ) -> Result<ServiceRunner, ConfigError> {
        let runner = self.checked(router)?.iroh(endpoint, server);
        self.with_grpc(runner).await
    }

    /// Creates a runner without transports. Called before anything is bound, so that mistakes are found first.
    fn checked(&self, router: Router) -> Result<ServiceRunner, ConfigError> {
        let router = if self.reflection {
            with_reflection(router)?
        } else {
            router
        };
        if let Some((what, why)) = mistake(&self.migration, &router, self.mode) {
            return Err(ConfigError::one("", what, why));
        }
        Ok(ServiceRunner::new(router, self.mode).migration(Migration::new(self.migration.clone())))
    }

    #[cfg_attr(
        not(feature = "grpc"),
        allow(clippy::unused_async, reason = "with gRPC it binds")
    )]
    async fn with_grpc(&self, runner: ServiceRunner) -> Result<ServiceRunner, ConfigError> {
        #[cfg(feature = "grpc")]
        let runner = match &self.grpc {
            Some(grpc) if self.mode.serves(Transport::Grpc) => serve_grpc(runner, grpc).await?,
            _ => runner,
        };
        Ok(runner)
    }
}

#[cfg(feature = "iroh")]
impl IrohSettings {
    /// Creates and binds an endpoint with these settings.
    ///
    /// # Errors
    /// Fails if the key cannot be read, or if the address cannot be bound.
    pub async fn bind(&self) -> Result<Endpoint, ConfigError> {
        self.bind_with(&self.network()).await
    }

    async fn open(&self, network: &NetworkConfig) -> Result<UdpPort, ConfigError> {
        #[cfg(feature = "testing")]
        if let Some(process) = crate::platform::simulated::Process::current() {
            let opened = UdpPort::simulated(
                &process,
                self.key()?.public(),
                self.bind.map_or(0, |it| it.port()),
            );
            return Ok(opened.map_err(|error| self.cannot_be_bound(&error))?.0);
        }
        self.bind_with(network).await.map(UdpPort::Endpoint)
    }

    fn key(&self) -> Result<SecretKey, ConfigError> {
        let key = match &self.secret_key_file {
            Some(path) => {
                let text = read("iroh.secret_key_file", path)?;
                let key = key_file::parse(&text)
                    .map_err(|why| wrong("iroh.secret_key_file", path, why))?;
                check_secret("iroh.secret_key_file", path)?;
                key
            }
            None => key_file::generate(),
        };
        Ok(key)
    }

    async fn bind_with(&self, network: &NetworkConfig) -> Result<Endpoint, ConfigError> {
        let bound = self.builder_with(network)?.bind().await;
        bound.map_err(|error| self.cannot_be_bound(&explain_bind(&error, self.bind)))
    }

    /// Creates an endpoint with these settings that is not bound yet, so that the caller can add further settings, such as hooks.
    ///
    /// # Errors
    /// Fails if the key cannot be read, or if the address is not suitable for binding.
    pub fn builder(&self) -> Result<Builder, ConfigError> {
        self.builder_with(&self.network())
    }

    fn network(&self) -> NetworkConfig {
        NetworkConfig::new().reach(match self.relays {
            Relays::N0 => Reach::Internet,
            Relays::None => Reach::Direct,
        })
    }

    /// Same as [`builder`](Self::builder), but `network` takes the place of [`relays`](Self::relays).
    ///
    /// # Errors
    /// Fails if the key cannot be read, or if the address is not suitable for binding.
    pub fn builder_with(&self, network: &NetworkConfig) -> Result<Builder, ConfigError> {
        let builder = network
            .endpoint()
            .secret_key(self.key()?)
            .alpns(vec![ALPN.to_vec()]);
        let Some(address) = self.bind.filter(|_| !network.is_relay_only) else {
            return Ok(builder);
        };
        let bound = builder.clear_ip_transports().bind_addr(address);
        bound.map_err(|error| self.cannot_be_bound(&error))
    }

    fn cannot_be_bound(&self, error: &dyn std::fmt::Display) -> ConfigError {
        let bind = self.bind.map_or_else(String::new, |bind| bind.to_string());
        let why = format!("it cannot be bound: {error}");
        ConfigError::one("", format!("iroh.bind = {bind:?}"), why)
    }
}

fn with_reflection(router: Router) -> Result<Router, ConfigError> {
    if router.has_reflection() {
        let why = "the router has it already; leave the key out, or set it to false";
        return Err(ConfigError::one("", "reflection = true", why));
    }
    Ok(router.partial_reflection())
}

#[cfg(not(all(
    feature = "grpc-compression",
    feature = "grpc-tls",
    feature = "grpc-web"
)))]
fn not_built(what: &str, feature: &str) -> ConfigError {
    let why = format!(
        "blixard-rpc was built without the feature {feature}; leave it out, or build with the feature"
    );
    ConfigError::one("", what, why)
}

#[cfg(feature = "grpc")]
async fn serve_grpc(
    runner: ServiceRunner,
    settings: &GrpcSettings,
) -> Result<ServiceRunner, ConfigError> {
    let config = settings.limits.config();
    let mut configure: Configure = Box::new(move |router| GrpcServer::with_config(router, config));
    if let Some(tls) = &settings.tls {
        configure = with_tls(configure, tls)?;
    }
    if let Some(origins) = &settings.web_origins {
        configure = with_web(configure, origins)?;
    }
    if let Some(compression) = settings.compression {
        configure = with_compression(configure, compression)?;
    }
    let listener = crate::runner::listen(settings.listen)
        .await
        .map_err(|error| {
            let what = format!("grpc.listen = \"{}\"", settings.listen);
            ConfigError::one("", what, format!("it cannot be bound: {error}"))
        })?;
    Ok(runner.grpc_on(listener, configure))
}

#[cfg(feature = "grpc")]
impl GrpcLimits {
    /// Returns these limits, completed with the defaults.
    #[must_use]
    pub fn config(&self) -> GrpcConfig {
        let or = GrpcConfig::default();
        let is_set = self.keep_alive.or(self.keep_alive_timeout).is_some();
        let keep_alive = or.keep_alive.filter(|_| !is_set).unwrap_or_default();
        GrpcConfig {
            max_connections: self.max_connections.unwrap_or(or.max_connections),
            max_connections_per_address: self
                .max_connections_per_address
                .unwrap_or(or.max_connections_per_address),
            max_connections_per_identity: self
                .max_connections_per_identity
                .unwrap_or(or.max_connections_per_identity),
            max_handshakes: self.max_handshakes.unwrap_or(or.max_handshakes),
            max_handshakes_per_address: self
                .max_handshakes_per_address
                .unwrap_or(or.max_handshakes_per_address),
            handshake_timeout: self.handshake_timeout.unwrap_or(or.handshake_timeout),
            max_calls: self.max_calls.unwrap_or(or.max_calls),
            max_calls_per_connection: self
                .max_calls_per_connection
                .unwrap_or(or.max_calls_per_connection),
            max_message_bytes: self.max_message_bytes.unwrap_or(or.max_message_bytes),
            max_inbound_bytes: self.max_inbound_bytes.unwrap_or(or.max_inbound_bytes),
            keep_alive: Some(KeepAlive {
                interval: self.keep_alive.unwrap_or(keep_alive.interval),
                timeout: self.keep_alive_timeout.unwrap_or(keep_alive.timeout),
            }),
        }
    }
}

#[cfg(feature = "grpc")]
type Configure = Box<dyn FnOnce(Router) -> GrpcServer + Send>;

#[cfg(feature = "grpc-web")]
fn with_web(configure: Configure, origins: &WebOrigins) -> Result<Configure, ConfigError> {
    use crate::transport::grpc::Origins;

    let origins = match origins {
        WebOrigins::Any => Origins::any(),
        WebOrigins::Only(origins) => Origins::only(origins.clone()),
    };
    Ok(Box::new(move |router| configure(router).web(origins)))
}

#[cfg(all(feature = "grpc", not(feature = "grpc-web")))]
fn with_web(_: Configure, _: &WebOrigins) -> Result<Configure, ConfigError> {
    Err(not_built("grpc.web_origins", "grpc-web"))
}

#[cfg(feature = "grpc-compression")]
fn with_compression(
    configure: Configure,
    compression: Compression,
) -> Result<Configure, ConfigError> {
    use crate::transport::grpc::Encoding;

    let encoding = match compression {
        Compression::Gzip => Encoding::Gzip,
        Compression::Zstd => Encoding::Zstd,
    };
    Ok(Box::new(move |router| {
        configure(router).send_compressed(&[encoding])
    }))
}

#[cfg(all(feature = "grpc", not(feature = "grpc-compression")))]
fn with_compression(_: Configure, _: Compression) -> Result<Configure, ConfigError> {
    Err(not_built("grpc.compression", "grpc-compression"))
}

#[cfg(feature = "grpc-tls")]
fn with_tls(configure: Configure, settings: &TlsSettings) -> Result<Configure, ConfigError> {
    use crate::transport::grpc::ServerTls;

    let certificates = read("grpc.tls.certificate_file", &settings.certificate_file)?;
    let key = read("grpc.tls.key_file", &settings.key_file)?;
    let tls = match &settings.client_authorities_file {
        Some(path) => {
            let authorities = read("grpc.tls.client_authorities_file", path)?;
            ServerTls::mutual(&certificates, &key, &authorities)
                .map(|tls| tls.following(path.clone(), authorities))
        }
        None => ServerTls::new(&certificates, &key),
    };
    // A renewed certificate is used without a restart.
    let tls =
        tls.and_then(|tls| tls.certificate_files(&settings.certificate_file, &settings.key_file));
    let tls = tls.map_err(|status| ConfigError::one("", "grpc.tls", status.message()))?;
    check_secret("grpc.tls.key_file", &settings.key_file)?;
    Ok(Box::new(move |router| configure(router).tls(tls)))
}

#[cfg(all(feature = "grpc", not(feature = "grpc-tls")))]
fn with_tls(_: Configure, _: &TlsSettings) -> Result<Configure, ConfigError> {
    Err(not_built("[grpc.tls]", "grpc-tls"))
}

#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
fn read(key: &str, path: &Path) -> Result<Vec<u8>, ConfigError> {
    crate::platform::small_file::read(path)
        .map_err(|error| wrong(key, path, &format!("it cannot be read: {error}")))
}

/// Checks that other users cannot read the file of a secret key.
#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
fn check_secret(key: &str, path: &Path) -> Result<(), ConfigError> {
    key_file::check(path).map_err(|why| wrong(key, path, &why))
}

#[cfg(any(feature = "iroh", feature = "grpc-tls"))]
fn wrong(key: &str, path: &Path, why: &str) -> ConfigError {
    ConfigError::one("", format!("{key} = {path:?}"), why)
}
