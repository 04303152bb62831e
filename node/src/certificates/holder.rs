//! [`Holder`]: changes the certificate and the authority in the files of a running node.

use std::{path::PathBuf, time::SystemTime};

use blixard_rpc::{internal::small_file, runner::TlsSettings};
use rcgen::{KeyPair, PublicKeyData as _};

use super::{
    authority::{Authority, CERTIFICATE_FILE, CLIENT_VALIDITY, KEY_FILE, NODE_VALIDITY},
    x509::Fields,
};
use crate::{Failure, durable};

/// The TLS files of a node. New connections use their current content.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    /// Folder of the authority.
    pub(crate) folder: PathBuf,
    pub(crate) tls: Option<TlsSettings>,
}

impl Holder {
    /// Returns the end of the validity of the node's certificate.
    pub(crate) fn expiry(&self) -> Option<SystemTime> {
        Some(self.own()?.valid.end)
    }

    /// Returns whether the authority in the folder has issued the node's certificate.
    pub(crate) fn is_self_issued(&self) -> bool {
        let authority = Authority::open(&self.folder).ok();
        authority
            .zip(self.own())
            .is_some_and(|(authority, own)| authority.has_issued(&own))
    }

    fn own(&self) -> Option<Fields> {
        first(&small_file::read_to_string(&self.tls.as_ref()?.certificate_file).ok()?).ok()
    }

    pub(crate) fn add_name(&self, host: String) -> Result<(), Failure> {
        self.issue(Some(host))
    }

    /// Takes a step towards a new authority. The files are usable after each write.
    pub(crate) fn trust(
        &self,
        authority: &str,
        key: Option<&str>,
        alone: bool,
    ) -> Result<(), Failure> {
        let (new, file) = (first(authority)?, self.folder.join(CERTIFICATE_FILE));
        let Some(trusted) = self
            .tls
            .as_ref()
            .and_then(|it| it.client_authorities_file.as_ref())
        else {
            return Ok(());
        };
        if *trusted != file {
            return Err(format!(
                "{} belongs to another authority: replace it by hand",
                trusted.display()
            )
            .into());
        }
        let known = small_file::read_to_string(&file)?;
        if !known.contains(authority) {
            durable::replace(&file, &format!("{authority}{known}"))?;
        }
        let Some(key) = key else { return Ok(()) };
        if KeyPair::from_pem(key)?.subject_public_key_info() != new.public_key {
            return Err("the key does not belong to the authority".into());
        }
        durable::replace(&self.folder.join(KEY_FILE), key)?;
        self.issue(None)?;
        if alone {
            durable::replace(&file, authority)?;
        }
        Ok(())
    }

    /// Returns the authorities, and the certificate of a client or its replacement.
    ///
    /// A replacement has no host name, and gives no role: its key link is signed by the client's key.
    pub(crate) fn for_client(&self, pem: String, early: bool) -> Result<(String, String), Failure> {
        let (authority, old) = (Authority::open(&self.folder)?, first(&pem)?);
        let trusted = Fields::of_pem(authority.pem()).unwrap_or_default();
        let may_stay = authority.has_issued(&old)
            || !early && trusted.iter().any(|it| it.subject == old.issuer);
        if may_stay && old.valid.contains(&SystemTime::now()) {
            return Ok((authority.pem().to_owned(), pem));
        }
        let links = old.names.iter().filter(|it| it.starts_with("blixard-key:"));
        let names = Vec::from_iter(
            ["client.invalid"]
                .into_iter()
                .chain(links.map(String::as_str)),
        );
        Ok((
            authority.pem().to_owned(),
            authority.issue(&names, &old.public_key, CLIENT_VALIDITY)?,
        ))
    }

    /// Issues the node's certificate again, unless it has the further name already.
    fn issue(&self, name: Option<String>) -> Result<(), Failure> {
        let Some(TlsSettings {
            certificate_file, ..
        }) = &self.tls
        else {
            return Ok(());
        };
        let mut own = first(&small_file::read_to_string(certificate_file)?)?;
        if name.as_ref().is_some_and(|it| own.names.contains(it)) {
            return Ok(());
        }
        own.names.extend(name);
        let pem =
            Authority::open(&self.folder)?.issue(&own.names, &own.public_key, NODE_VALIDITY)?;
        Ok(durable::replace(certificate_file, &pem)?)
    }
}

/// Returns whether a certificate is valid by the clock of this host.
pub(crate) fn is_current(pem: &str) -> bool {
    first(pem).is_ok_and(|it| it.valid.contains(&SystemTime::now()))
}

fn first(pem: &str) -> Result<Fields, Failure> {
    let first = Fields::of_pem(pem).and_then(|all| all.into_iter().next());
    Ok(first.ok_or("the certificate is damaged")?)
}
