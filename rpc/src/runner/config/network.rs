//! Reads the keys of the section `iroh` that belong to a [`NetworkConfig`].

use std::path::PathBuf;

use super::section::{FILE, Section};
use crate::{
    platform::small_file,
    status::{Result, Status},
    transport::iroh::{LivenessConfig, NetworkConfig, Reach, parse_relay},
};

pub(super) fn network(section: &mut Section<'_>) -> NetworkConfig {
    let allowed = r#""n0", "none", or URLs without a path, such as ["https://relay.example.org"]"#;
    let reach = section.setting("relays", allowed, reach);
    let mut network = NetworkConfig::new().reach(reach.unwrap_or(Reach::Internet));
    let mut with_file = |key, add: fn(NetworkConfig, &[u8]) -> Result<NetworkConfig>| {
        let Some(path) = section.parsed::<PathBuf>(key, FILE) else {
            return;
        };
        let content = small_file::read(&path).map_err(Status::from);
        match content.and_then(|content| add(network.clone(), &content)) {
            Ok(added) => network = added,
            Err(status) => section.wrong(key, &format!("{path:?}: {}", status.message())),
        }
    };
    with_file("relay_ca_file", NetworkConfig::relay_ca);
    with_file("relay_token_file", |network, token| {
        network.relay_token(&String::from_utf8_lossy(token))
    });
    let congestion = section.parsed("congestion", r#""auto", "cubic", "bbr" or "bbr3""#);
    let network = network.congestion(congestion.unwrap_or_default());
    let network = network
        .relay_only(
            section
                .parsed("relay_only", "true or false")
                .unwrap_or(false),
        )
        .public_dns(
            section
                .parsed("public_dns", "true or false")
                .unwrap_or(true),
        );
    if network.check().is_err() {
        section.wrong("relay_only", "it needs `relays`");
    }
    let or = LivenessConfig::default();
    match (
        section.duration("ping_interval"),
        section.duration("max_silence"),
    ) {
        (None, None) => network,
        (interval, timeout) => network.liveness(LivenessConfig {
            interval: interval.unwrap_or(or.interval),
            timeout: timeout.unwrap_or(or.timeout),
        }),
    }
}

/// Parses a word, or URLs that are separated by commas, as lists and environment variables are.
fn reach(text: &str) -> Option<Reach> {
    match text {
        "n0" => Some(Reach::Internet),
        "none" | "[]" => Some(Reach::Direct),
        urls => {
            let urls = urls.split(',').map(|url| parse_relay(url).ok());
            urls.collect::<Option<_>>().map(Reach::Relays)
        }
    }
}
