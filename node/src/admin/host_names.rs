//! [`Host`]: the argument `node-ID=HOST` for a new cluster.

use std::{net::IpAddr, str::FromStr};

/// Host of a node: `node-1=10.0.0.1`. Its names and addresses are separated by commas. Other nodes use the first one for gRPC, and the first
/// IP address for iroh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    pub(super) id: u64,
    pub(super) names: Vec<String>,
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let allowed = "allowed is node-ID=HOST, such as node-1=10.0.0.1 or node-2=node-2.example.org,10.0.0.2";
        let (node, names) = text.split_once('=').ok_or(allowed)?;
        let id = node.strip_prefix("node-").and_then(|id| id.parse().ok());
        let id = id.filter(|id| *id > 0 && node == format!("node-{id}"));
        let id = id.ok_or_else(|| format!("{node:?} is not a node: {allowed}"))?;
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        match names.iter().find(|name| !is_host(name)) {
            Some(name) => Err(format!(
                "{name:?} is neither a host name nor the IP address of a host: {allowed}"
            )),
            None => Ok(Self { id, names }),
        }
    }
}

pub(super) fn is_host(name: &str) -> bool {
    if let Ok(address) = name.parse::<IpAddr>() {
        return !address.is_unspecified() && !address.is_multicast();
    }
    let is_label = |label: &str| {
        let mut characters = label.chars();
        !label.is_empty()
            && !label.starts_with('-')
            && characters.all(|it| it.is_ascii_alphanumeric() || it == '-')
    };
    // A name of digits only would be a damaged IP address.
    name.split('.').all(is_label) && name.chars().any(|it| it.is_ascii_alphabetic())
}
