//! [`ServerConfig`]: all settings that a configuration file can have.

use std::path::Path;

use super::{
    error::ConfigError,
    section::Section,
    settings::{self, RunnerConfig},
};
use crate::size_limits::SizeLimits;
#[cfg(feature = "iroh")]
use crate::transport::iroh::{NetworkConfig, Reach};

/// A [`RunnerConfig`] with these further keys:
///
/// ```toml
/// [limits]                                # on all transports
/// max_message_bytes = 10485760
/// max_metadata_bytes = 8192
///
/// [iroh]
/// relays = ["https://relay.example.org"]  # or "n0" or "none"
/// relay_ca_file = "relay-ca.pem"          # in addition to the authorities of the system
/// relay_token_file = "relay-token"
/// relay_only = false                      # true opens no UDP socket
/// public_dns = true                       # if the name servers of the system fail
/// congestion = "auto"                     # or "cubic", "bbr" or "bbr3"
/// ping_interval = "1s"
/// max_silence = "75s"                     # of a peer, also over gRPC
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServerConfig {
    /// Transports, addresses and migration.
    pub runner: RunnerConfig,
    /// Limits for messages and metadata. They also suit the clients of the same program.
    pub limits: SizeLimits,
    /// Relays, congestion control and liveness.
    #[cfg(feature = "iroh")]
    pub network: NetworkConfig,
}

impl ServerConfig {
    /// Reads a file and the environment, like [`RunnerConfig::load_beside`].
    ///
    /// # Errors
    /// Returns all mistakes, each with the key, the value and the allowed values.
    pub fn load(file: Option<&Path>, prefix: &str, own: &[&str]) -> Result<Self, ConfigError> {
        let mut limits = SizeLimits::new();
        #[cfg(feature = "iroh")]
        let mut network = NetworkConfig::new();
        #[cfg(feature = "iroh")]
        let relays = |section: &mut Section<'_>| {
            network = super::network::network(section);
            match network.reach {
                Some(Reach::Internet) => settings::Relays::N0,
                _ => settings::Relays::None,
            }
        };
        #[cfg(not(feature = "iroh"))]
        let relays = settings::relays;
        let runner = RunnerConfig::load_with(file, prefix, own, |root| {
            limits = read_limits(root.section("limits"));
            settings::iroh(root.section("iroh"), relays)
        })?;
        Ok(Self {
            runner,
            limits,
            #[cfg(feature = "iroh")]
            network,
        })
    }
}

fn read_limits(mut section: Section<'_>) -> SizeLimits {
    let (or, highest) = (SizeLimits::new(), SizeLimits::HIGHEST);
    let message = section.count("max_message_bytes", highest.message_bytes());
    let (min, max) = (or.metadata_bytes(), highest.metadata_bytes());
    let metadata = section.setting(
        "max_metadata_bytes",
        &format!("a number from {min} to {max}"),
        |text| text.parse().ok().filter(|it| (min..=max).contains(it)),
    );
    section.finish();
    or.max_message_bytes(message.unwrap_or_else(|| or.message_bytes()))
        .max_metadata_bytes(metadata.unwrap_or(min))
}
