//! `blixard ticket`.

use std::{net::SocketAddr, path::PathBuf};

use blixard_rpc::{
    setup::replace_ticket,
    transport::iroh::{IrohPeer, RelayUrl},
};
use clap::Subcommand;
use iroh::TransportAddr;
use serde_json::{Value, json};

use crate::{
    error::{Error, Result},
    output::{Output, table},
    target::{Address, Saved, parse_relay},
};

/// Inspect, create and replace tickets
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  blixard ticket show \"$TICKET\"")]
pub(crate) enum Ticket {
    /// Print the key, the addresses and the relays in a ticket; with --json, also the ticket
    #[command(after_help = "Examples:\n  blixard ticket show \"$TICKET\"")]
    Show {
        /// Ticket or saved name
        ticket: String,
    },
    /// Create a ticket, for example with the public address of a forwarded port
    #[command(after_help = "Examples:\n  blixard ticket new \"$TICKET\" --address 192.0.2.7:4919")]
    New {
        /// Ticket or saved name, whose key and secret are kept; for a server with a rule, its public key is enough
        key: String,
        /// IP address and UDP port of the server
        #[arg(long, value_name = "IP:PORT")]
        address: Vec<SocketAddr>,
        /// iroh relay to which the server is connected
        #[arg(long, value_name = "URL", value_parser = parse_relay)]
        relay: Vec<RelayUrl>,
    },
    /// Give the server of a key file a new ticket with the same key
    ///
    /// From its next start, the server prints the new ticket, and refuses the old one. A server with a rule has no secret to replace.
    #[command(after_help = "Examples:\n  blixard ticket replace server.key")]
    Replace {
        /// Key file of the server
        key_file: PathBuf,
    },
}

impl Ticket {
    pub(crate) fn run(self, output: Output) -> Result<()> {
        match self {
            Self::Show { ticket } => show(&parse(&ticket)?, output),
            Self::New {
                key,
                address,
                relay,
            } => create(&parse(&key)?, address, relay, output),
            Self::Replace { key_file } => {
                replace_ticket(key_file).map_err(Error::rejected)?;
                output.hint(
                    "Restart the server. It then prints its new ticket, and refuses the old one.",
                );
                Ok(())
            }
        }
    }
}

fn parse(text: &str) -> Result<IrohPeer> {
    match Address::parse(&Saved::resolve(text)?.target)? {
        Address::Iroh(peer) => Ok(peer),
        Address::Grpc(_) => Err(Error::usage(
            "a gRPC address has no ticket; `blixard expose` creates one",
        )),
    }
}

fn show(peer: &IrohPeer, output: Output) -> Result<()> {
    // Writing the ticket removes the tokens of its relays.
    let peer: IrohPeer = peer.ticket().parse()?;
    let mut rows = vec![["key".into(), peer.to_string()]];
    let (addresses, relays) = (peer.address().ip_addrs(), peer.address().relay_urls());
    rows.extend(addresses.map(|address| ["address".into(), address.to_string()]));
    rows.extend(relays.map(|relay| ["relay".into(), relay.to_string()]));
    if peer.has_secret() {
        rows.push(["secret".into(), "yes".into()]);
    }
    output.result(&as_json(&peer), table(rows))
}

fn create(
    server: &IrohPeer,
    addresses: Vec<SocketAddr>,
    relays: Vec<RelayUrl>,
    output: Output,
) -> Result<()> {
    if let Some(wrong) = addresses
        .iter()
        .find(|address| address.ip().is_unspecified() || address.port() == 0)
    {
        return Err(Error::usage(format!(
            "{wrong} cannot be dialled; pass the address and the port at which clients reach the server"
        )));
    }
    let paths = addresses.into_iter().map(TransportAddr::Ip);
    let peer = server.with_addresses(paths.chain(relays.into_iter().map(TransportAddr::Relay)));
    let shown: IrohPeer = peer.ticket().parse()?;
    if shown != peer {
        output.hint("A ticket contains no token; clients pass it with --relay-token-file and --relay-token-for.");
    }
    if server.address().is_empty() && !server.has_secret() {
        output.hint("This ticket has no secret. For a server without a rule, pass its ticket instead of its key.");
    }
    output.result(&as_json(&shown), [shown.ticket()])
}

fn as_json(peer: &IrohPeer) -> Value {
    json!({
        "ticket": peer.ticket(),
        "key": peer.to_string(),
        "has_secret": peer.has_secret(),
        "addresses": peer.address().ip_addrs().map(ToString::to_string).collect::<Value>(),
        "relays": peer.address().relay_urls().map(ToString::to_string).collect::<Value>(),
    })
}
