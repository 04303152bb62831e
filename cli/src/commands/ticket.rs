//! `blixard ticket`.

use std::net::SocketAddr;

use blixard_rpc::transport::iroh::{EndpointAddr, IrohPeer, RelayUrl};
use clap::Subcommand;
use serde_json::{Value, json};

use crate::{
    error::{Error, Result},
    output::{Output, table},
    target::{Address, Saved, parse_relay},
};

/// Inspect and create tickets
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  blixard ticket show \"$TICKET\"")]
pub(crate) enum Ticket {
    /// Print the key, the addresses and the relays in a ticket
    #[command(after_help = "Examples:\n  blixard ticket show \"$TICKET\"")]
    Show {
        /// Ticket or saved name
        ticket: String,
    },
    /// Create a ticket, for example with the public address of a forwarded port
    #[command(
        after_help = "Examples:\n  blixard ticket new \"$(blixard key show server.key)\" --address 192.0.2.7:4919"
    )]
    New {
        /// Public key of the server, or a ticket or saved name with that key
        key: String,
        /// IP address and UDP port of the server
        #[arg(long, value_name = "IP:PORT")]
        address: Vec<SocketAddr>,
        /// iroh relay to which the server is connected
        #[arg(long, value_name = "URL", value_parser = parse_relay)]
        relay: Vec<RelayUrl>,
    },
}

impl Ticket {
    pub(crate) fn run(self, output: Output) -> Result<()> {
        let (Self::Show { ticket: text } | Self::New { key: text, .. }) = &self;
        let Address::Iroh(peer) = Address::parse(&Saved::resolve(text)?.target)? else {
            return Err(Error::usage(
                "a gRPC address has no ticket; `blixard expose` creates one",
            ));
        };
        match self {
            Self::Show { .. } => {
                // Writing the ticket removes the tokens of its relays.
                let peer: IrohPeer = peer.ticket().parse()?;
                let mut rows = vec![["key".into(), peer.to_string()]];
                rows.extend(
                    peer.address()
                        .ip_addrs()
                        .map(|it| ["address".into(), it.to_string()]),
                );
                rows.extend(
                    peer.address()
                        .relay_urls()
                        .map(|it| ["relay".into(), it.to_string()]),
                );
                output.result(&as_json(&peer), table(rows))
            }
            Self::New { address, relay, .. } => {
                if let Some(wrong) = address
                    .iter()
                    .find(|it| it.ip().is_unspecified() || it.port() == 0)
                {
                    return Err(Error::usage(format!(
                        "{wrong} cannot be dialled; pass the address and the port at which clients reach the server"
                    )));
                }
                let peer = address
                    .into_iter()
                    .fold(EndpointAddr::new(peer.id()), EndpointAddr::with_ip_addr);
                let peer =
                    IrohPeer::from(relay.into_iter().fold(peer, EndpointAddr::with_relay_url));
                let shown: IrohPeer = peer.ticket().parse()?;
                if shown != peer {
                    output.hint(
                        "A ticket contains no token; clients pass it with --relay-token-file, and name a relay without TLS with --relay-token-for.",
                    );
                }
                output.result(&as_json(&shown), [shown.ticket()])
            }
        }
    }
}

fn as_json(peer: &IrohPeer) -> Value {
    json!({
        "ticket": peer.ticket(),
        "key": peer.to_string(),
        "addresses": peer.address().ip_addrs().map(ToString::to_string).collect::<Value>(),
        "relays": peer.address().relay_urls().map(ToString::to_string).collect::<Value>(),
    })
}
