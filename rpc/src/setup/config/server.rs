//! [`ServerConfig`]: the settings of a configuration file, and the plan of a server that follows from them.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Deserialize;

use super::{
    error::ConfigError,
    file::{TomlFile, Variable},
    grpc::{GrpcSection, TlsSettings},
    migration::{DualSection, MigrationSection},
    network::IrohSection,
    value::{Number, Parsed, Setting},
};
use crate::call::GRACE;
use crate::{
    message::{MAX_METADATA_BYTES, SizeLimits},
    setup::migration::{DualConfig, MigrationStrategy, Mode, Transport},
};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{
    server::Router,
    setup::{
        migration::Migration,
        serve::{ServerPlan, ServiceRunner},
    },
};
#[cfg(feature = "iroh")]
use crate::{
    setup::{endpoint::Identity, serve::IrohPlan},
    transport::iroh::{ALPN, Builder, Endpoint, IrohServer, NetworkConfig},
};

/// The settings of a server, read from a TOML file and from environment variables.
///
/// `mode` is required, and so is `grpc.listen` if gRPC is served. Unknown keys are errors. All other settings have the defaults that are
/// shown here:
///
/// ```toml
#[doc = include_str!("../../../docs/runner.toml")]
/// ```
///
/// A limit in the file replaces the same limit of the router. The router keeps each limit that the file does not name.
///
/// Environment variables override the file. The name of a variable consists of a prefix that the program chooses, and of the key in
/// capitals with two underscores for each dot. For example, `DEMO_GRPC__LISTEN` sets `grpc.listen`. The full name of a service keeps its
/// spelling: `DEMO_MIGRATION__SERVICES__demo.v1.Search__CARRY`. Every variable with the prefix is treated as a setting.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Transports on which services are served.
    pub mode: Mode,
    /// Whether clients may list the services of the server, on all transports; see `Router::reflection`. The default is `true`. As with
    /// `serve`, a router with a fallback leaves reflection to the fallback, unless the file has `reflection = true`.
    pub reflection: bool,
    /// Time in which calls in flight can complete; pass it to `Running::shutdown`. The default is 5 seconds.
    pub shutdown_grace: Duration,
    /// Transports of each service, and the preference of clients.
    pub migration: MigrationStrategy,
    /// Settings that control when a [`DualChannel`](crate::runner::DualChannel) of this program switches between transports.
    pub dual: DualConfig,
    /// Relays, congestion control and liveness, from the section `iroh`.
    #[cfg(feature = "iroh")]
    pub network: NetworkConfig,
    names_reflection: bool,
    allows_everyone: bool,
    iroh_bind: Option<SocketAddr>,
    secret_key_file: Option<PathBuf>,
    max_silence: Option<Duration>,
    sizes: SizesSection,
    pub(super) grpc: GrpcSection,
}

impl ServerConfig {
    /// Reads a file, and the environment variables with this prefix, such as `DEMO`. Without a file, only the variables are read.
    ///
    /// `own` lists the top-level keys and sections that the program reads itself. They are ignored here.
    ///
    /// # Errors
    /// Returns the first mistake, with its key and the allowed values.
    pub fn load(file: Option<&Path>, prefix: &str, own: &[&str]) -> Result<Self, ConfigError> {
        let file = file.map_or_else(|| Ok(TomlFile::from_text("")), TomlFile::read)?;
        // A name that is not Unicode does not match the prefix. A value that is not Unicode is reported as a mistake.
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let variables = env::vars_os().map(|(name, value)| (text(name), text(value)));
        Self::read(&file, prefix, own, variables)
    }

    /// Parses a TOML document, and applies those of the given variables that have the prefix.
    ///
    /// # Errors
    /// Returns the same errors as [`load`](Self::load).
    pub fn parse(
        source: &str,
        prefix: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        Self::read(&TomlFile::from_text(source), prefix, &[], variables)
    }

    /// Returns the limits of the section `limits`, for the clients of the same program.
    #[must_use]
    pub fn limits(&self) -> SizeLimits {
        self.sizes.over(SizeLimits::new())
    }

    /// Returns `iroh.bind`.
    #[must_use]
    pub const fn iroh_bind(&self) -> Option<SocketAddr> {
        self.iroh_bind
    }

    /// Returns `iroh.secret_key_file`.
    #[must_use]
    pub fn secret_key_file(&self) -> Option<&Path> {
        self.secret_key_file.as_deref()
    }

    /// Returns the section `grpc.tls`.
    #[must_use]
    pub const fn tls(&self) -> Option<&TlsSettings> {
        self.grpc.tls.as_ref()
    }

    /// Creates a runner for `router`, and opens its sockets. Call [`ServiceRunner::start`] to serve.
    ///
    /// # Errors
    /// Fails if the migration strategy names a service that does not exist or leaves a service without a transport that is served, if a
    /// file cannot be read, or if an address cannot be bound. Each error names its key.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub async fn runner(&self, router: Router) -> Result<ServiceRunner, ConfigError> {
        let plan = self.plan(router)?;
        #[cfg(feature = "iroh")]
        let plan = match self.mode {
            Mode::Grpc => plan,
            Mode::Iroh | Mode::Dual => ServerPlan {
                iroh: self.iroh_plan()?,
                ..plan
            },
        };
        plan.bind().await.map_err(ConfigError::not_bound)
    }

    /// Like [`runner`](Self::runner), for a program that has already bound the [`endpoint`](Self::endpoint), for example to dial with it.
    /// `server` creates the iroh server, as [`IrohServer::new`] does. The endpoint is not served in [`Mode::Grpc`].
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
        let mut plan = self.plan(router)?;
        plan.iroh.endpoint = Some(endpoint);
        plan.iroh.network = Some(self.network.clone());
        plan.iroh.server = Some(Box::new(server));
        plan.bind().await.map_err(ConfigError::not_bound)
    }

    /// Checks the section `grpc` as the start of `router` would, but opens no socket.
    ///
    /// # Errors
    /// Fails if a certificate cannot be used, or if gRPC would listen beyond loopback without the settings that this needs.
    #[cfg(feature = "grpc")]
    pub fn check_grpc(&self, router: Router) -> Result<(), ConfigError> {
        let plan = self.plan(router)?;
        if let Some(Parsed(address)) = self
            .grpc
            .listen
            .filter(|_| self.mode.serves(Transport::Grpc))
        {
            let checked = (plan.grpc.server)(plan.router).check_exposure(address, true);
            checked.map_err(|status| ConfigError::new("grpc.listen", status.message()))?;
        }
        Ok(())
    }

    /// Returns the builder of an endpoint with the key, the address and the relays of the section `iroh`.
    ///
    /// # Errors
    /// Fails if the key cannot be read, or if the address is not suitable for binding.
    #[cfg(feature = "iroh")]
    pub fn endpoint(&self) -> Result<Builder, ConfigError> {
        let builder = self
            .iroh_plan()?
            .builder()
            .map_err(ConfigError::not_bound)?;
        Ok(builder.alpns(vec![ALPN.to_vec()]))
    }

    fn read(
        file: &TomlFile,
        prefix: &str,
        own: &[&str],
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let variables: Vec<_> = variables
            .into_iter()
            .filter_map(|(name, value)| Variable::new(prefix, name, value))
            .collect();
        let root: Root = file.parse_with(own, &variables)?;
        // `mode` has no default, so that a file serves only the transports that it names.
        let mode = required("mode", root.mode)?;
        if mode.serves(Transport::Grpc) {
            required("grpc.listen", root.grpc.listen)?;
        }
        Ok(Self {
            mode,
            reflection: root.reflection.is_none_or(Parsed::get),
            names_reflection: root.reflection.is_some(),
            shutdown_grace: root.shutdown_grace.map_or(GRACE, Parsed::get),
            migration: root.migration.strategy()?,
            dual: root.dual.config()?,
            #[cfg(feature = "iroh")]
            network: root.iroh.network()?,
            allows_everyone: root.allow_everyone.is_some_and(Parsed::get),
            iroh_bind: root.iroh.bind.map(Parsed::get),
            secret_key_file: root.iroh.secret_key_file,
            max_silence: root.iroh.max_silence.map(Parsed::get),
            sizes: root.limits,
            grpc: root.grpc,
        })
    }

    /// Returns the plan without its settings of iroh.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn plan(&self, mut router: Router) -> Result<ServerPlan, ConfigError> {
        if self.allows_everyone {
            router = router.allow_everyone();
        }
        let sizes = self.sizes.over(crate::call::Terminal::size_limits(&router));
        let mut plan = ServerPlan::new(router.limits(sizes));
        plan.mode = Some(self.mode);
        plan.migration = Some(Migration::new(self.migration.clone()));
        plan.reflection = (self.names_reflection || !self.reflection).then_some(self.reflection);
        plan.grace = Some(self.shutdown_grace);
        plan.max_silence = self.max_silence;
        if let Some(max) = self.sizes.max_inbound_bytes {
            plan.router.shared.set_inbound_bytes(max.get());
        }
        #[cfg(feature = "grpc")]
        if self.mode.serves(Transport::Grpc) {
            plan.grpc.address = Some(required("grpc.listen", self.grpc.listen)?.to_string());
            plan.grpc.server = Box::new(self.grpc.server()?);
        }
        Ok(plan)
    }

    #[cfg(feature = "iroh")]
    fn iroh_plan(&self) -> Result<IrohPlan, ConfigError> {
        let mut identity = Identity::New;
        if let Some(path) = &self.secret_key_file {
            // `serve` would create the file. Here, a missing file is more likely a wrong path, and peers would refuse a new key.
            path.metadata()
                .map_err(|error| ConfigError::unreadable("iroh.secret_key_file", path, &error))?;
            identity = Identity::File(path.clone());
        }
        Ok(IrohPlan {
            identity,
            address: self.iroh_bind.map(|address| address.to_string()),
            network: Some(self.network.clone()),
            ..IrohPlan::default()
        })
    }
}

/// The file in the form that serde reads.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Root {
    mode: Option<Parsed<Mode>>,
    reflection: Option<Parsed<bool>>,
    allow_everyone: Option<Parsed<bool>>,
    shutdown_grace: Option<Parsed<Duration>>,
    limits: SizesSection,
    iroh: IrohSection,
    grpc: GrpcSection,
    migration: MigrationSection,
    dual: DualSection,
}

/// The section `limits`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
struct SizesSection {
    max_message_bytes: Option<Number<1, { SizeLimits::HIGHEST.message_bytes() }>>,
    max_metadata_bytes:
        Option<Number<MAX_METADATA_BYTES, { SizeLimits::HIGHEST.metadata_bytes() }>>,
    max_decoded_bytes: Option<Number<1, { usize::MAX / 2 }>>,
    max_inbound_bytes: Option<Number<1, { usize::MAX / 2 }>>,
}

impl SizesSection {
    /// Returns `sizes` with the limits that the file sets.
    fn over(&self, mut sizes: SizeLimits) -> SizeLimits {
        if let Some(max) = self.max_message_bytes {
            sizes = sizes.max_message_bytes(max.get());
        }
        if let Some(max) = self.max_metadata_bytes {
            sizes = sizes.max_metadata_bytes(max.get());
        }
        if let Some(max) = self.max_decoded_bytes {
            sizes = sizes.max_decoded_bytes(max.get());
        }
        sizes
    }
}

fn required<T: Setting>(key: &str, setting: Option<Parsed<T>>) -> Result<T, ConfigError> {
    let missing = || {
        ConfigError::new(
            key,
            format!("it is required, but missing; allowed is {}", T::ALLOWED),
        )
    };
    setting.map(Parsed::get).ok_or_else(missing)
}
