//! [`IrohPeer`]: the address of a peer.

use std::{fmt, str::FromStr};

use iroh::{EndpointAddr, EndpointId};
use iroh_tickets::endpoint::EndpointTicket;

use super::token::without_tokens;
use crate::status::{Result, Status, without_secrets};

/// Address of a peer: its key, optionally with network addresses. The key alone is sufficient if an address lookup knows the peer.
///
/// Can be parsed from the text of a key (`EndpointId`) or of a ticket.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct IrohPeer(EndpointAddr);

impl IrohPeer {
    /// Returns the key of the peer.
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.0.id
    }

    /// Returns the key and the known addresses of the peer.
    #[must_use]
    pub fn address(&self) -> &EndpointAddr {
        &self.0
    }

    /// Returns a ticket, which contains the key and the addresses. Other processes can dial the peer with it.
    /// The tokens of relays are left out.
    #[must_use]
    pub fn ticket(&self) -> String {
        EndpointTicket::new(without_tokens(self.0.clone(), |_| true)).to_string()
    }
}

impl From<EndpointId> for IrohPeer {
    fn from(id: EndpointId) -> Self {
        Self(id.into())
    }
}

impl From<EndpointAddr> for IrohPeer {
    fn from(address: EndpointAddr) -> Self {
        Self(address)
    }
}

impl From<EndpointTicket> for IrohPeer {
    fn from(ticket: EndpointTicket) -> Self {
        Self(ticket.endpoint_addr().clone())
    }
}

impl FromStr for IrohPeer {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        if let Ok(id) = text.parse::<EndpointId>() {
            return Ok(id.into());
        }
        text.parse::<EndpointTicket>()
            .map(Self::from)
            .map_err(|error| {
                let text = without_secrets(text);
                Status::invalid_argument(format!(
                    "{text:?} is neither a key nor a ticket of an endpoint"
                ))
                .with_source(error)
            })
    }
}

impl fmt::Debug for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `connect` takes any `Display`, and asks for the addresses with this flag. No type of `std` uses the flag.
        if f.sign_minus() && !self.0.addrs.is_empty() {
            return f.write_str(&self.ticket());
        }
        self.0.id.fmt(f)
    }
}
