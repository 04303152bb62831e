//! [`Host`]: the new host of a member, from the arguments `HOST` and `ID=HOST`.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
};

/// A host name or an IP address.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) ip: IpAddr,
}

impl Host {
    /// Parses a host, and chooses one of its addresses. Prefers IPv4.
    pub(super) fn parse(text: &str, resolve: fn(&str) -> Vec<IpAddr>) -> Result<Self, String> {
        let name = text.trim().trim_matches(['[', ']']).to_owned();
        let ip = resolve(&name)
            .into_iter()
            .filter(|it| !it.is_unspecified())
            .min_by_key(IpAddr::is_ipv6);
        Ok(Self {
            ip: ip.ok_or_else(|| format!("{text:?} has no address"))?,
            name,
        })
    }

    /// Returns the socket address with the port of an earlier address.
    pub(super) fn socket(&self, earlier: &str) -> Option<String> {
        Some(SocketAddr::new(self.ip, port(earlier)?).to_string())
    }

    /// Returns the URL with the port of an earlier one.
    pub(super) fn url(&self, earlier: &str) -> Option<String> {
        Some(match self.name.parse::<IpAddr>() {
            Ok(_) => format!("https://{}", self.socket(earlier)?),
            Err(_) => format!("https://{}:{}", self.name, port(earlier)?),
        })
    }
}

/// Hosts by the ids of their nodes.
pub(super) type Hosts = BTreeMap<u64, Host>;

/// Parses arguments of the form `ID=HOST`.
pub(super) fn parse_hosts(
    arguments: &[String],
    resolve: fn(&str) -> Vec<IpAddr>,
) -> Result<Hosts, String> {
    let mut hosts = Hosts::new();
    for argument in arguments {
        let parts = argument
            .split_once('=')
            .and_then(|(id, host)| Some((id.trim().parse().ok()?, host)));
        let (id, host) = parts
            .ok_or_else(|| format!("{argument:?}: write an id and a host, such as 2=192.0.2.7"))?;
        let host = Host::parse(host, resolve)
            .map_err(|why| format!("{why}: write an IP address or a host name, without a port"))?;
        if hosts.insert(id, host).is_some() {
            return Err(format!("node {id} is named twice; nothing was changed"));
        }
    }
    Ok(hosts)
}

/// Asks the system for the addresses of a host.
pub(super) fn resolve(name: &str) -> Vec<IpAddr> {
    let all = (name, 0).to_socket_addrs().into_iter().flatten();
    all.map(|it| it.ip()).collect()
}

fn port(address: &str) -> Option<u16> {
    address
        .trim_end_matches('/')
        .rsplit(':')
        .next()?
        .parse()
        .ok()
        .filter(|it| *it != 0)
}
