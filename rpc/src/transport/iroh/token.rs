//! [`Tokens`]: decides which relay receives which token.

use std::collections::BTreeMap;

use iroh::{EndpointAddr, RelayUrl, TransportAddr};

use crate::message::{Result, Status};

#[derive(Clone, Default)]
pub(super) struct Tokens {
    /// By the scheme, the host and the port of their relay.
    bound: BTreeMap<String, String>,
    in_urls: BTreeMap<String, String>,
    pub(super) unbound: Option<String>,
}

impl Tokens {
    pub(super) fn bind(&mut self, relay: &RelayUrl, token: String) {
        self.bound.insert(origin(relay), token);
    }

    /// Moves the token of a URL, if it has one.
    pub(super) fn take_from(&mut self, relay: &mut RelayUrl) {
        if let Some((_, token)) = relay.query_pairs().find(|(key, _)| key == KEY) {
            self.in_urls.insert(origin(relay), token.into_owned());
            *relay = without_token(relay);
        }
    }

    /// Returns the token for a relay that the user has configured, or that only a ticket names.
    pub(super) fn of(&self, relay: &RelayUrl, is_configured: bool) -> Option<&String> {
        let [bound, in_url] = [&self.bound, &self.in_urls].map(|tokens| tokens.get(&origin(relay)));
        bound
            .or(in_url)
            .or_else(|| self.unbound.as_ref().filter(|_| is_configured))
    }

    /// Returns whether there is a token, and no relay is named for any token.
    pub(super) fn names_no_relay(&self) -> bool {
        self.unbound.is_some() && self.bound.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bound.is_empty() && self.in_urls.is_empty() && self.unbound.is_none()
    }
}

pub(super) fn parse(token: &str) -> Result<String> {
    let token = token.trim_start_matches('\u{feff}').trim();
    if token.is_empty() {
        return Err(Status::invalid_argument("the token of the relays is empty"));
    }
    if !token.bytes().all(|it| it == b' ' || it.is_ascii_graphic()) {
        return Err(Status::invalid_argument(
            "the token of a relay must be one line of printable ASCII characters",
        ));
    }
    Ok(token.to_owned())
}

pub(super) fn without_token(relay: &RelayUrl) -> RelayUrl {
    let mut url = (**relay).clone();
    if relay.query_pairs().any(|(key, _)| key == KEY) {
        url.set_query(None);
        for (key, value) in relay.query_pairs().filter(|(key, _)| key != KEY) {
            url.query_pairs_mut().append_pair(&key, &value);
        }
    }
    url.into()
}

/// Removes the tokens of the relays that `is_meant` selects.
pub(super) fn without_tokens(
    address: EndpointAddr,
    is_meant: impl Fn(&RelayUrl) -> bool,
) -> EndpointAddr {
    EndpointAddr::from_parts(
        address.id,
        address.addrs.into_iter().map(|path| match path {
            TransportAddr::Relay(relay) if is_meant(&relay) => {
                TransportAddr::Relay(without_token(&relay))
            }
            path => path,
        }),
    )
}

fn origin(relay: &RelayUrl) -> String {
    let host = relay.host_str().unwrap_or_default().trim_end_matches('.');
    format!("{} {host} {:?}", relay.scheme(), relay.port())
}

/// Parameter of a URL in which relays accept their token.
const KEY: &str = "token";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_token_replaces_that_of_an_old_ticket() {
        let mut tokens = Tokens::default();
        let mut relay = "https://relay.example?token=old".parse().unwrap();
        tokens.take_from(&mut relay);
        assert_eq!(tokens.of(&relay, false).unwrap(), "old");
        tokens.bind(&relay, "new".to_owned());
        assert_eq!(tokens.of(&relay, false).unwrap(), "new");
    }
}
