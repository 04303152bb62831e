//! [`IrohPeer`]: the address of a peer.

use std::{fmt, str::FromStr};

use data_encoding::BASE32_NOPAD;
use iroh::{EndpointAddr, EndpointId, TransportAddr};
use iroh_tickets::{Ticket as _, endpoint::EndpointTicket};

use super::token::without_tokens;
use crate::{
    message::{Result, Status},
    platform::text::without_secrets,
    transport::link::Secret,
};

/// Address of a peer: its key, optionally with network addresses and the secret of its ticket. The key alone is sufficient if an address
/// lookup knows the peer, and its server has a rule.
///
/// Can be parsed from the text of a key (`EndpointId`) or of a ticket. `Display` and `Debug` show only the key. The types `EndpointAddr`
/// and `EndpointTicket` of iroh have no place for the secret, so keep a ticket as text or as this type.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct IrohPeer {
    address: EndpointAddr,
    pub(crate) secret: Option<Secret>,
}

impl IrohPeer {
    /// Returns the key of the peer.
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.address.id
    }

    /// Returns the key and the known addresses of the peer.
    #[must_use]
    pub fn address(&self) -> &EndpointAddr {
        &self.address
    }

    /// Returns whether the ticket has the secret with which a server without a rule admits its clients.
    #[must_use]
    pub const fn has_secret(&self) -> bool {
        self.secret.is_some()
    }

    /// Returns the same key and secret with other addresses, such as the public address of a server behind NAT.
    #[must_use]
    pub fn with_addresses(&self, addresses: impl IntoIterator<Item = TransportAddr>) -> Self {
        Self {
            address: EndpointAddr::from_parts(self.id(), addresses),
            secret: self.secret,
        }
    }

    /// Returns a ticket, which contains the key, the addresses and the secret. Other processes can dial the peer with it.
    /// The tokens of relays are left out.
    #[must_use]
    pub fn ticket(&self) -> String {
        let mut bytes =
            EndpointTicket::new(without_tokens(self.address.clone(), |_| true)).encode_bytes();
        if let Some(secret) = self.secret {
            bytes.extend(SECRET_MARK.iter().chain(&secret.0));
        }
        EndpointTicket::KIND.to_owned() + &BASE32_NOPAD.encode(&bytes).to_ascii_lowercase()
    }
}

impl From<EndpointId> for IrohPeer {
    fn from(id: EndpointId) -> Self {
        EndpointAddr::from(id).into()
    }
}

impl From<EndpointAddr> for IrohPeer {
    fn from(address: EndpointAddr) -> Self {
        Self {
            address,
            secret: None,
        }
    }
}

impl From<EndpointTicket> for IrohPeer {
    fn from(ticket: EndpointTicket) -> Self {
        ticket.endpoint_addr().clone().into()
    }
}

impl FromStr for IrohPeer {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if let Ok(id) = text.parse::<EndpointId>() {
            return Ok(id.into());
        }
        let invalid = |why| Status::invalid_argument(format!("{:?} {why}", without_secrets(text)));
        let ticket: EndpointTicket = text.parse().map_err(|error| {
            invalid("is neither a key nor a ticket of an endpoint").with_source(error)
        })?;
        let digits = text[EndpointTicket::KIND.len()..].to_ascii_uppercase();
        let bytes = BASE32_NOPAD.decode(digits.as_bytes()).unwrap_or_default();
        let secret = match bytes.strip_prefix(&ticket.encode_bytes()[..]) {
            // Another tail has the scopes of IPv6 addresses, and never begins with zero.
            Some(tail @ [0, ..]) => {
                let secret = tail
                    .strip_prefix(SECRET_MARK)
                    .and_then(|secret| secret.try_into().ok());
                Some(Secret(secret.ok_or_else(|| {
                    invalid("is a ticket whose end is cut off or damaged; copy the whole ticket")
                })?))
            }
            _ => None,
        };
        Ok(Self {
            secret,
            ..ticket.into()
        })
    }
}

impl fmt::Debug for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.address.id, f)
    }
}

impl fmt::Display for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.id.fmt(f)
    }
}

/// Separates the secret from the ticket of iroh, whose readers ignore the bytes after its content.
const SECRET_MARK: &[u8] = b"\0secret";
