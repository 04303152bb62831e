//! [`PageSettings`]: protects the status page against DNS rebinding.

use blixard_rpc::internal::is_from_foreign_page;
use http::Request;
use serde::Deserialize;

use super::file::ConfigFile;

/// The section `page`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PageSettings {
    /// Names under which the page is served, in addition to `localhost` and IP addresses.
    hosts: Vec<HostName>,
}

impl PageSettings {
    pub(crate) fn of(file: &ConfigFile) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct File {
            #[serde(default)]
            page: PageSettings,
        }
        file.parse::<File>().map(|it| it.page)
    }

    /// Returns whether the server may answer a request.
    pub(crate) fn permits<B>(&self, request: &Request<B>) -> bool {
        let is_listed = |name: &str| self.hosts.iter().any(|it| it.0.eq_ignore_ascii_case(name));
        !is_from_foreign_page(request.uri().path(), request.headers(), is_listed)
    }
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct HostName(String);

impl TryFrom<String> for HostName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let name = name.trim_end_matches('.');
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if name.is_empty() || !name.chars().all(is_valid) {
            return Err(
                "allowed is a host name without scheme and port, such as node-1.example.org",
            );
        }
        Ok(Self(name.to_owned()))
    }
}
