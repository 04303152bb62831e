//! The section `iroh`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use serde::Deserialize;

use super::value::Parsed;
#[cfg(feature = "iroh")]
use super::{
    error::ConfigError,
    value::{Setting, replace},
};
#[cfg(feature = "iroh")]
use crate::{
    message::Result,
    platform::small_file,
    transport::iroh::{Congestion, LivenessConfig, NetworkConfig, Reach, parse_relay},
};

/// The section `iroh`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
pub(super) struct IrohSection {
    pub(super) bind: Option<Parsed<SocketAddr>>,
    pub(super) secret_key_file: Option<PathBuf>,
    #[cfg(feature = "iroh")]
    relays: Option<Parsed<Reach>>,
    #[cfg(not(feature = "iroh"))]
    relays: Option<serde::de::IgnoredAny>,
    relay_ca_file: Option<PathBuf>,
    relay_token_file: Option<PathBuf>,
    relay_only: Option<Parsed<bool>>,
    public_dns: Option<Parsed<bool>>,
    #[cfg(feature = "iroh")]
    congestion: Option<Parsed<Congestion>>,
    ping_interval: Option<Parsed<Duration>>,
    pub(super) max_silence: Option<Parsed<Duration>>,
}

#[cfg(feature = "iroh")]
impl IrohSection {
    /// Returns the defaults of [`NetworkConfig`], with the settings that the file has.
    pub(super) fn network(&self) -> Result<NetworkConfig, ConfigError> {
        let mut network = NetworkConfig::new();
        if let Some(Parsed(reach)) = &self.relays {
            network = network.reach(reach.clone());
        }
        if let Some(path) = &self.relay_ca_file {
            network = with_file("iroh.relay_ca_file", path, |pem| network.relay_ca(pem))?;
        }
        if let Some(path) = &self.relay_token_file {
            network = with_file("iroh.relay_token_file", path, |token| {
                network.relay_token(&String::from_utf8_lossy(token))
            })?;
        }
        if let Some(Parsed(is_relay_only)) = self.relay_only {
            network = network.relay_only(is_relay_only);
        }
        if let Some(Parsed(is_allowed)) = self.public_dns {
            network = network.public_dns(is_allowed);
        }
        if let Some(Parsed(congestion)) = self.congestion {
            network = network.congestion(congestion);
        }
        if self.ping_interval.or(self.max_silence).is_some() {
            let mut liveness = LivenessConfig::default();
            replace(&mut liveness.interval, self.ping_interval);
            replace(&mut liveness.timeout, self.max_silence);
            network = network.liveness(liveness);
        }
        if network.is_relay_only && network.relay_map().is_empty() {
            return Err(ConfigError::new(
                "iroh.relay_only",
                r#"it needs relays; set `relays` to the URLs of your relays, or to "n0" for the public ones"#,
            ));
        }
        Ok(network)
    }
}

#[cfg(feature = "iroh")]
fn with_file(
    key: &str,
    path: &std::path::Path,
    add: impl FnOnce(&[u8]) -> Result<NetworkConfig>,
) -> Result<NetworkConfig, ConfigError> {
    let content =
        small_file::read(path).map_err(|error| ConfigError::unreadable(key, path, &error))?;
    add(&content).map_err(|status| ConfigError::in_file(key, path, status.message()))
}

#[cfg(feature = "iroh")]
impl Setting for Reach {
    const ALLOWED: &str =
        r#""n0", "none", or URLs without a path, such as ["https://relay.example.org"]"#;

    fn parse(text: &str) -> Option<Self> {
        match text {
            "n0" => Some(Self::Internet),
            "none" | "[]" => Some(Self::Direct),
            urls => {
                let urls = urls.split(',').map(|url| parse_relay(url).ok());
                urls.collect::<Option<_>>().map(Self::Relays)
            }
        }
    }
}

#[cfg(feature = "iroh")]
impl Setting for Congestion {
    const ALLOWED: &str = r#""auto", "cubic", "bbr" or "bbr3""#;

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}
