//! [`RunnerConfig`]: configuration of a runner and of a dual channel.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    error::ConfigError,
    grpc::{GrpcSettings, grpc},
    section::{ADDRESS, FILE, Mistakes, Section, any_of},
    tree::{self, Tree},
};
use crate::platform::small_file;
use crate::runner::{Carry, DualConfig, MigrationStrategy, Mode, Prefer, Transport};

/// Configuration of a [`ServiceRunner`](crate::runner::ServiceRunner) and a [`DualChannel`](crate::runner::DualChannel), read from a TOML
/// file and from environment variables. Prefer [`ServerConfig`](super::ServerConfig), which also reads size limits and the settings of
/// relays.
///
/// Unknown keys and values that are not allowed are errors. All errors are reported together, each with the key, the value and the allowed
/// values. `mode` is required, and so is `grpc.listen` if gRPC is served. All other settings have the defaults that are shown here:
///
/// ```toml
#[doc = include_str!("../../../docs/runner.toml")]
/// ```
///
/// Environment variables override the file. The name of a variable consists of a prefix that the program chooses, and of the key in
/// capitals with two underscores for each dot. For example, `DEMO_GRPC__LISTEN` sets `grpc.listen`. The full name of a service keeps its
/// spelling: `DEMO_MIGRATION__SERVICES__demo.v1.Search__CARRY`. Every variable with the prefix is treated as a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunnerConfig {
    /// Transports on which services are served.
    pub mode: Mode,
    /// Whether clients may list the services of the server, on all transports; see `Router::reflection`. The default is `false`.
    pub reflection: bool,
    /// Maximum time that calls in flight may take to complete when the runner is shut down. The default is 10 seconds.
    pub shutdown_grace: Duration,
    /// Settings of the iroh endpoint.
    pub iroh: IrohSettings,
    /// Settings of the gRPC server. `None` if the mode is [`Mode::Iroh`] and the section is empty.
    pub grpc: Option<GrpcSettings>,
    /// Transports of each service, and the preference of clients.
    pub migration: MigrationStrategy,
    /// Settings that control when clients switch between transports.
    pub dual: DualConfig,
}

/// Settings of the iroh endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IrohSettings {
    /// Address to which the endpoint is bound. By default, the operating system chooses a port on all addresses.
    pub bind: Option<SocketAddr>,
    /// File that contains the secret key as 64 hexadecimal digits. By default, a new key is generated at each start.
    pub secret_key_file: Option<PathBuf>,
    /// Method by which peers are found. The default is `N0`, which contacts public relays.
    pub relays: Relays,
}

/// Method by which peers are found over iroh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Relays {
    /// The relays and the address lookup of number 0, across the internet.
    #[default]
    N0,
    /// Only known addresses. No external service is contacted.
    None,
}

impl RunnerConfig {
    /// Reads a file, and the environment variables with this prefix, such as `DEMO`. Prefer
    /// [`ServerConfig::load`](super::ServerConfig::load), which also reads size limits and the settings of relays.
    ///
    /// Without a file, only the variables are read.
    ///
    /// # Errors
    /// Returns all mistakes, each with the key, the value and the allowed values.
    pub fn load(file: Option<&Path>, prefix: &str) -> Result<Self, ConfigError> {
        Self::load_beside(file, prefix, &[])
    }

    /// Reads a file that the program also uses for settings of its own. Prefer [`ServerConfig::load`](super::ServerConfig::load), which
    /// also reads size limits and the settings of relays.
    ///
    /// `own` lists the top-level keys and sections of the program, which are ignored here. Environment variables apply only to the other
    /// keys.
    ///
    /// # Errors
    /// Returns the same errors as [`load`](Self::load).
    pub fn load_beside(
        file: Option<&Path>,
        prefix: &str,
        own: &[&str],
    ) -> Result<Self, ConfigError> {
        Self::load_with(file, prefix, own, basic)
    }

    /// `more` reads the section `iroh`, and the sections for which this type has no field.
    pub(super) fn load_with(
        file: Option<&Path>,
        prefix: &str,
        own: &[&str],
        more: impl FnOnce(&mut Section<'_>) -> IrohSettings,
    ) -> Result<Self, ConfigError> {
        let mut tree = match file {
            Some(path) => {
                let name = path.display().to_string();
                let source = small_file::read_at_most(path, small_file::MAX_SETTINGS_BYTES)
                    .and_then(|it| std::io::read_to_string(&*it))
                    .map_err(|error| {
                        ConfigError::one("", &name, format!("it cannot be read: {error}"))
                    })?;
                tree::read(&source, &name)?
            }
            None => Tree::new(),
        };
        tree.retain(|key, _| !own.contains(&key.as_str()));
        // A name that is not Unicode does not match the prefix. A value that is not Unicode is reported as a mistake.
        let variables = env::vars_os().map(|(name, value)| {
            let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
            (text(name), text(value))
        });
        Self::of(tree, prefix, variables, more)
    }

    /// Parses a TOML document, and applies those of the given variables that have the prefix.
    ///
    /// # Errors
    /// Returns all mistakes, each with the key, the value and the allowed values.
    pub fn parse(
        source: &str,
        prefix: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        Self::of(tree::read(source, "line")?, prefix, variables, basic)
    }

    fn of(
        mut tree: Tree,
        prefix: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        more: impl FnOnce(&mut Section<'_>) -> IrohSettings,
    ) -> Result<Self, ConfigError> {
        tree::overlay(&mut tree, prefix, variables)?;
        let mistakes = Mistakes::default();
        let config = read(tree, &mistakes, more);
        mistakes.none()?;
        Ok(config)
    }
}

const MODES: [(&str, Mode); 3] = [
    ("grpc", Mode::Grpc),
    ("iroh", Mode::Iroh),
    ("dual", Mode::Dual),
];

/// Reads the configuration. The result is meaningful only if there are no mistakes.
fn read(
    tree: Tree,
    mistakes: &Mistakes,
    more: impl FnOnce(&mut Section<'_>) -> IrohSettings,
) -> RunnerConfig {
    let mut root = Section::new(tree, mistakes);
    let mode = if root.has("mode") {
        root.one_of("mode", &MODES)
    } else {
        root.missing("mode", &any_of(&MODES));
        None
    };
    let reflection = root.one_of("reflection", &[("true", true), ("false", false)]);
    let shutdown_grace = root
        .duration("shutdown_grace")
        .unwrap_or(Duration::from_secs(10));
    let iroh = more(&mut root);
    // If the mode is invalid, it is not known whether gRPC is served. Missing gRPC settings are not reported then.
    let is_served = mode.is_some_and(|mode| mode.serves(Transport::Grpc));
    let grpc = grpc(root.section("grpc"), is_served);
    let migration = migration(root.section("migration"));
    let dual = dual(root.section("dual"));
    root.finish();
    RunnerConfig {
        mode: mode.unwrap_or(Mode::Dual),
        reflection: reflection.unwrap_or_default(),
        shutdown_grace,
        iroh,
        grpc,
        migration,
        dual,
    }
}

pub(super) fn iroh(
    mut section: Section<'_>,
    relays: impl FnOnce(&mut Section<'_>) -> Relays,
) -> IrohSettings {
    let settings = IrohSettings {
        bind: section.parsed("bind", ADDRESS),
        secret_key_file: section.parsed("secret_key_file", FILE),
        relays: relays(&mut section),
    };
    section.finish();
    settings
}

fn basic(root: &mut Section<'_>) -> IrohSettings {
    iroh(root.section("iroh"), relays)
}

pub(super) fn relays(section: &mut Section<'_>) -> Relays {
    let relays = section.one_of("relays", &[("n0", Relays::N0), ("none", Relays::None)]);
    relays.unwrap_or_default()
}

fn migration(mut section: Section<'_>) -> MigrationStrategy {
    let services = section.section("services");
    let mut strategy = MigrationStrategy::new(carry(section));
    for (name, section) in services.sections() {
        strategy = strategy.service(name, carry(section));
    }
    strategy
}

/// Reads the settings `prefer` and `carry`, which must be the only settings of their section.
fn carry(mut section: Section<'_>) -> Carry {
    let prefer = section.one_of(
        "prefer",
        &[
            ("iroh", Prefer::Iroh),
            ("grpc", Prefer::Grpc),
            ("adaptive", Prefer::Adaptive),
        ],
    );
    let both = Carry::Both(prefer.unwrap_or_default());
    let carry = section
        .one_of(
            "carry",
            &[("iroh", Carry::Iroh), ("grpc", Carry::Grpc), ("both", both)],
        )
        .unwrap_or(both);
    if prefer.is_some() && !matches!(carry, Carry::Both(_)) {
        let why = format!(
            "with carry = {:?} there is no choice of transports: remove this key, or set carry = \"both\"",
            carry.name()
        );
        section.wrong("prefer", &why);
    }
    section.finish();
    carry
}

fn dual(mut section: Section<'_>) -> DualConfig {
    let mut config = DualConfig::default();
    for (key, field) in [
        ("silence", &mut config.silence),
        ("probe_timeout", &mut config.probe_timeout),
        ("probe_interval", &mut config.probe_interval),
        ("cool_down", &mut config.cool_down.first),
        ("longest_cool_down", &mut config.cool_down.longest),
        ("stable_after", &mut config.stable_after),
        ("latency_threshold", &mut config.latency_threshold),
        ("idle_after", &mut config.idle_after),
    ] {
        *field = section.duration(key).unwrap_or(*field);
    }
    let good_probes = section.setting("good_probes", "a number from 1 to 1000", |text| {
        text.parse()
            .ok()
            .filter(|number| (1..=1000).contains(number))
    });
    config.good_probes = good_probes.unwrap_or(config.good_probes);
    if config.cool_down.longest < config.cool_down.first {
        let why = format!(
            "{:?} is less than cool_down, which is {:?}; it must be at least as long",
            config.cool_down.longest, config.cool_down.first
        );
        section.wrong("longest_cool_down", &why);
    }
    section.finish();
    config
}
