//! [`PageSettings`]: protects the status page against DNS rebinding.
//!
//! The owner of a web site can point its name at the address of a node. The browser of a visitor
//! then lets the site's scripts read the page. These requests have the site's name in `Host`.

use std::net::{Ipv4Addr, Ipv6Addr};

use http::{
    Request,
    header::{ACCEPT_LANGUAGE, HOST, USER_AGENT},
    uri::Authority,
};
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
        let headers = request.headers();
        // Prometheus reaches nodes under any name. Scripts can change the user agent in some
        // browsers, so the list of languages, which browsers add to requests, counts as well.
        let is_browser = headers.contains_key(ACCEPT_LANGUAGE)
            || headers
                .get(USER_AGENT)
                .is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
        if request.uri().path() == "/metrics" && !is_browser {
            return true;
        }
        // A request without the header does not come from a browser.
        let mut hosts = headers.get_all(HOST).iter();
        hosts.all(|it| Authority::try_from(it.as_bytes()).is_ok_and(|it| self.is_own(it.host())))
    }

    fn is_own(&self, host: &str) -> bool {
        let is = |name: &str| host.trim_end_matches('.').eq_ignore_ascii_case(name);
        host.parse::<Ipv4Addr>().is_ok()
            || host.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok()
            || is("localhost")
            || self.hosts.iter().any(|it| is(&it.0))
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
