//! The key `mode`, and the sections `migration` and `dual`.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;

use super::{
    error::ConfigError,
    value::{Number, Parsed, Setting, replace},
};
use crate::setup::migration::{Carry, DualConfig, MigrationStrategy, Mode, Prefer};

/// The section `migration`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a section")]
pub(super) struct MigrationSection {
    carry: Option<Parsed<Carry>>,
    prefer: Option<Parsed<Prefer>>,
    services: BTreeMap<String, ServiceSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
struct ServiceSection {
    carry: Option<Parsed<Carry>>,
    prefer: Option<Parsed<Prefer>>,
}

impl MigrationSection {
    pub(super) fn strategy(self) -> Result<MigrationStrategy, ConfigError> {
        let (carry, prefer) = (self.carry, self.prefer);
        let mut strategy =
            MigrationStrategy::new(ServiceSection { carry, prefer }.carry("migration")?);
        for (name, service) in self.services {
            let carry = service.carry(&format!("migration.services.{name:?}"))?;
            strategy = strategy.service(name, carry);
        }
        Ok(strategy)
    }
}

impl ServiceSection {
    fn carry(self, section: &str) -> Result<Carry, ConfigError> {
        match (self.carry.map(Parsed::get).unwrap_or_default(), self.prefer) {
            (carry, None) => Ok(carry),
            (Carry::Both(_), Some(Parsed(prefer))) => Ok(Carry::Both(prefer)),
            (carry, Some(_)) => Err(ConfigError::new(
                format!("{section}.prefer"),
                format!(
                    "with carry = {:?} there is no choice of transports: remove this key, or set carry = \"both\"",
                    carry.name()
                ),
            )),
        }
    }
}

/// The section `dual`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
pub(super) struct DualSection {
    silence: Option<Parsed<Duration>>,
    probe_timeout: Option<Parsed<Duration>>,
    probe_interval: Option<Parsed<Duration>>,
    good_probes: Option<Number<1, 1000>>,
    cool_down: Option<Parsed<Duration>>,
    longest_cool_down: Option<Parsed<Duration>>,
    stable_after: Option<Parsed<Duration>>,
    latency_threshold: Option<Parsed<Duration>>,
    idle_after: Option<Parsed<Duration>>,
}

impl DualSection {
    pub(super) fn config(self) -> Result<DualConfig, ConfigError> {
        let mut config = DualConfig::default();
        replace(&mut config.silence, self.silence);
        replace(&mut config.probe_timeout, self.probe_timeout);
        replace(&mut config.probe_interval, self.probe_interval);
        replace(&mut config.cool_down.first, self.cool_down);
        replace(&mut config.cool_down.longest, self.longest_cool_down);
        replace(&mut config.stable_after, self.stable_after);
        replace(&mut config.latency_threshold, self.latency_threshold);
        replace(&mut config.idle_after, self.idle_after);
        if let Some(count) = self.good_probes {
            config.good_probes = count.get() as u32;
        }
        if config.cool_down.longest < config.cool_down.first {
            let why = format!(
                "{:?} is less than cool_down, which is {:?}; it must be at least as long",
                config.cool_down.longest, config.cool_down.first
            );
            return Err(ConfigError::new("dual.longest_cool_down", why));
        }
        Ok(config)
    }
}

// Modes say `dual` and services say `both`. Each setting accepts either word.

impl Setting for Mode {
    const ALLOWED: &str = r#""grpc", "iroh" or "dual""#;

    fn parse(text: &str) -> Option<Self> {
        match text {
            "grpc" => Some(Self::Grpc),
            "iroh" => Some(Self::Iroh),
            "dual" | "both" => Some(Self::Dual),
            _ => None,
        }
    }
}

impl Setting for Carry {
    const ALLOWED: &str = r#""iroh", "grpc" or "both""#;

    fn parse(text: &str) -> Option<Self> {
        Some(match Mode::parse(text)? {
            Mode::Grpc => Self::Grpc,
            Mode::Iroh => Self::Iroh,
            Mode::Dual => Self::default(),
        })
    }
}

impl Setting for Prefer {
    const ALLOWED: &str = r#""iroh", "grpc" or "adaptive""#;

    fn parse(text: &str) -> Option<Self> {
        match text {
            "iroh" => Some(Self::Iroh),
            "grpc" => Some(Self::Grpc),
            "adaptive" => Some(Self::Adaptive),
            _ => None,
        }
    }
}
