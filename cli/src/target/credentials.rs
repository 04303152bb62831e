//! [`Credentials`]: the key, the certificates and the relays with which a command connects.

use std::path::{Path, PathBuf};

use blixard_rpc::{
    NetworkConfig,
    setup::load_or_create_key,
    transport::{
        grpc::ClientTls,
        iroh::{RelayUrl, SecretKey},
    },
};
use clap::Args;

use super::{address::parse_relay, folder::default_key_file};
use crate::{
    error::{Error, Result},
    text,
};

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Credentials {
    /// Secret key for iroh [default: the key of `blixard key new`, or a temporary key]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    pub(crate) key_file: Option<PathBuf>,
    /// Trusted root certificates for https, as PEM [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    pub(super) cacert: Option<PathBuf>,
    /// Client certificate for https, as PEM
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    pub(super) cert: Option<PathBuf>,
    /// Secret key of the client certificate [default: in the file of --cert]
    #[arg(
        long,
        value_name = "FILE",
        requires = "cert",
        help_heading = "Connection"
    )]
    pub(super) cert_key: Option<PathBuf>,
    /// Name that the server's certificate must have [default: the host of the address]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub(super) servername: Option<String>,
    /// Authority of the relays, as PEM, in addition to those of the system
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    relay_ca: Option<PathBuf>,
    /// File with the token for the relays of --relay-token-for, or of --relay
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    relay_token_file: Option<PathBuf>,
    /// Relays that receive the token [default: those of --relay]
    #[arg(long, value_name = "URL", value_delimiter = ',', value_parser = parse_relay, help_heading = "Connection")]
    pub(super) relay_token_for: Vec<RelayUrl>,
    /// Use the public relays and the address lookup of n0, which find a server by its key alone
    #[arg(long, help_heading = "Connection")]
    pub(crate) internet: bool,
}

impl Credentials {
    /// Returns the settings that name files, with their keys in `targets.toml`.
    pub(super) const fn files(&mut self) -> [(&'static str, &mut Option<PathBuf>); 6] {
        [
            ("key_file", &mut self.key_file),
            ("cacert", &mut self.cacert),
            ("cert", &mut self.cert),
            ("cert_key", &mut self.cert_key),
            ("relay_ca", &mut self.relay_ca),
            ("relay_token_file", &mut self.relay_token_file),
        ]
    }

    /// Takes missing settings from `saved`.
    pub(super) fn or(self, saved: Self) -> Self {
        Self {
            key_file: self.key_file.or(saved.key_file),
            cacert: self.cacert.or(saved.cacert),
            cert_key: if self.cert.is_some() {
                self.cert_key
            } else {
                saved.cert_key
            },
            cert: self.cert.or(saved.cert),
            servername: self.servername.or(saved.servername),
            relay_ca: self.relay_ca.or(saved.relay_ca),
            relay_token_file: self.relay_token_file.or(saved.relay_token_file),
            relay_token_for: if self.relay_token_for.is_empty() {
                saved.relay_token_for
            } else {
                self.relay_token_for
            },
            internet: self.internet || saved.internet,
        }
    }

    /// Returns the file of the key, or `None` for a temporary key.
    pub(super) fn key_path(&self) -> Option<PathBuf> {
        self.key_file.clone().or_else(|| {
            default_key_file()
                .ok()
                .filter(|path| path.symlink_metadata().is_ok())
        })
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.cacert.is_some() || self.cert.is_some() || self.servername.is_some()
    }

    /// Returns the settings with which relays are used.
    pub(super) fn network(&self) -> Result<NetworkConfig> {
        let read = |path| text::read_file(path).map_err(|error| Error::file("read", path, error));
        let mut network = NetworkConfig::new();
        if let Some(path) = &self.relay_ca {
            let added = network.relay_ca(read(path)?.as_bytes());
            network = added.map_err(|status| Error::file("use", path, status.message()))?;
        }
        if let Some(path) = &self.relay_token_file {
            let token = read(path)?;
            let added = match self.relay_token_for.as_slice() {
                [] => network.relay_token(&token),
                relays => relays
                    .iter()
                    .try_fold(network, |it, relay| it.relay_token_for(relay, &token)),
            };
            network = added.map_err(|status| Error::file("use", path, status.message()))?;
        } else if !self.relay_token_for.is_empty() {
            return Err(Error::usage("--relay-token-for needs --relay-token-file"));
        }
        Ok(network)
    }

    pub(super) fn tls(&self, is_insecure: bool) -> Result<ClientTls> {
        let read = |path: &Path| {
            text::read_file(path).map_err(|error| Error::file("read PEM from", path, error))
        };
        let mut tls = match &self.cacert {
            _ if is_insecure => ClientTls::without_verification()?,
            Some(path) => ClientTls::new(read(path)?.as_bytes())
                .map_err(|status| Error::file("use", path, status.message()))?,
            None => ClientTls::system_roots()
                .map_err(|status| Error::usage(format!("{}; pass --cacert", status.message())))?,
        };
        if let Some(path) = &self.cert {
            let key = read(self.cert_key.as_ref().unwrap_or(path))?;
            tls = tls
                .identity(read(path)?.as_bytes(), key.as_bytes())
                .map_err(|status| {
                    Error::file(
                        "use",
                        path,
                        format!("{}; check --cert and --cert-key", status.message()),
                    )
                })?;
        }
        match &self.servername {
            Some(name) => tls.server_name(name).map_err(Error::rejected),
            None => Ok(tls),
        }
    }
}

/// Reads a key file. A missing file is an error, so that a typing mistake does not result in a new identity.
pub(crate) fn read_key(path: &Path) -> Result<SecretKey> {
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Err(Error::usage(format!(
            "the key file {0} does not exist; create it with `blixard key new {0}`",
            path.display()
        )));
    }
    load_or_create_key(path).map_err(Error::rejected)
}
