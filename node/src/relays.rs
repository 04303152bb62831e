//! [`Relays`]: the relays of a cluster, and the files in which a folder keeps them.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use blixard_rpc::{
    NetworkConfig, Reach,
    internal::small_file,
    transport::iroh::{RelayUrl, parse_relay},
};
use clap::Args;
use serde::{Deserialize, Serialize};

/// Arguments that name the relays of a new cluster.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct RelayArgs {
    /// iroh relay through which nodes and clients behind NAT reach each other; repeat the option for spare relays
    #[arg(long, value_name = "URL", value_parser = url)]
    relay: Vec<RelayUrl>,
    /// Authority of the relays, as PEM, in addition to those of the system
    #[arg(long, value_name = "FILE", requires = "relay")]
    relay_ca: Option<PathBuf>,
    /// File with the token that the relays require
    #[arg(long, value_name = "FILE", requires = "relay")]
    relay_token_file: Option<PathBuf>,
}

impl RelayArgs {
    pub(crate) fn read(&self) -> Result<Relays, String> {
        let read = |path: &PathBuf| {
            small_file::read_to_string(path).map_err(|error| unreadable(path, &error))
        };
        let relays = Relays {
            urls: self.relay.clone(),
            authority: self.relay_ca.as_ref().map(read).transpose()?,
            token: self.relay_token_file.as_ref().map(read).transpose()?,
        };
        relays.network()?;
        Ok(relays)
    }
}

/// Relays of a cluster. All nodes and clients use the same ones, and find each other there by key.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Relays {
    pub(crate) urls: Vec<RelayUrl>,
    /// Certificates in the PEM format.
    pub(crate) authority: Option<String>,
    pub(crate) token: Option<String>,
}

impl Relays {
    /// Reads the files of a folder. Most clusters have none.
    pub(crate) fn open(folder: &Path) -> Result<Self, String> {
        let read = |name| match small_file::read_to_string(folder.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => text
                .map(Some)
                .map_err(|error| unreadable(&folder.join(name), &error)),
        };
        let urls = read(URLS_FILE)?.unwrap_or_default();
        let urls = urls.split_whitespace().map(url);
        let urls = urls.collect::<Result<_, _>>();
        Ok(Self {
            urls: urls.map_err(|why| format!("{}: {why}", folder.join(URLS_FILE).display()))?,
            authority: read(AUTHORITY_FILE)?,
            token: read(TOKEN_FILE)?,
        })
    }

    /// Returns the names and the contents of the files.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, String)> {
        let urls = self
            .urls
            .iter()
            .map(|url| format!("{url}\n"))
            .reduce(|all, url| all + &url);
        let contents = [urls, self.authority.clone(), self.token.clone()];
        let files = [URLS_FILE, AUTHORITY_FILE, TOKEN_FILE]
            .into_iter()
            .zip(contents);
        files.filter_map(|(name, content)| Some((name, content?)))
    }

    pub(crate) fn network(&self) -> Result<NetworkConfig, String> {
        let network = NetworkConfig::new().reach(Reach::Relays(self.urls.clone()));
        let network = self
            .authority
            .iter()
            .try_fold(network, |it, pem| it.relay_ca(pem.as_bytes()));
        let network = network.and_then(|it| {
            self.token
                .iter()
                .try_fold(it, |it, token| it.relay_token(token))
        });
        network.map_err(|status| status.message().to_owned())
    }
}

/// Does not contain the token.
impl fmt::Debug for Relays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let network = NetworkConfig::new().reach(Reach::Relays(self.urls.clone()));
        f.debug_tuple("Relays").field(&network.relays()).finish()
    }
}

fn url(text: &str) -> Result<RelayUrl, String> {
    parse_relay(text).map_err(|status| status.message().to_owned())
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("{} cannot be read as UTF-8 text: {error}", path.display())
}

/// One URL in each line.
const URLS_FILE: &str = "relays";
pub(crate) const AUTHORITY_FILE: &str = "relay-ca.pem";
pub(crate) const TOKEN_FILE: &str = "relay-token";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_commit_c824683_open_completely() {
        let folder = blixard_harness::tools::root().join("tests/compat/stored/format-1/relays");
        let relays = Relays::open(&folder).unwrap();
        assert_eq!(relays.urls, [url("https://127.0.0.1:1").unwrap()]);
        assert_eq!(relays.token.as_deref().map(str::trim), Some("stored-token"));
        assert!(relays.authority.is_some());
        relays.network().unwrap();
    }
}
