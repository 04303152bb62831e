//! `blixard expose`.

use std::{collections::HashSet, sync::Arc};

use blixard_rpc::{
    Dispatch, Layer, Peer, Reach, Router, Status,
    call::{Request, Response, Standing},
    serve,
    transport::iroh::{EndpointId, IrohServer, RelayUrl},
};
use clap::Args;
use serde_json::json;

use crate::{
    error::{Error, Result},
    output::Output,
    session::signals,
    target::{Address, BufferArgs, TargetArgs, parse_key, parse_relay},
    upstream::{self, RareWarning},
};

/// Make an existing gRPC server reachable over iroh
///
/// Prints the ticket. The server finds the public key of each caller in the metadata `blixard-peer`.
#[derive(Args, Debug)]
#[command(
    mut_arg("target", |arg| arg.value_name("URL").help("http://, https://, local: or unix: address of the server, or a saved name")),
    mut_arg("key_file", |arg| arg.help("Keep the secret key in this file, so that the ticket stays valid after a restart")),
    mut_arg("internet", |arg| arg.conflicts_with("relay").help("Be reachable behind NAT, through the public relays and the address lookup of n0")),
    after_help = "Examples:
  blixard expose http://127.0.0.1:50051 --allow \"$(blixard key show)\"
  blixard expose unix:/run/app.sock --key-file app.key --internet --allow \"$CLIENT_KEY\""
)]
pub(crate) struct Expose {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    buffer: BufferArgs,
    /// Accept only callers with these public keys, as `blixard key show` prints them
    #[arg(long, value_name = "KEY", num_args = 1.., value_delimiter = ',', value_parser = parse_key)]
    allow: Vec<EndpointId>,
    /// Accept every caller that knows the public key and the address, also without the ticket
    #[arg(long, conflicts_with = "allow")]
    allow_everyone: bool,
    /// Be reachable through this iroh relay; repeat the option for spare relays
    #[arg(long, value_name = "URL", value_parser = parse_relay)]
    relay: Vec<RelayUrl>,
    /// UDP address, such as 0.0.0.0:4919 [default: all addresses; with --key-file, always the same port]
    #[arg(long, value_name = "ADDRESS")]
    bind: Option<String>,
}

impl Expose {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let (address, credentials) = self.target.resolve()?;
        if let Address::Iroh(_) = address {
            return Err(Error::usage(
                "`expose` needs the address of a gRPC server; for a ticket or a key, use `blixard proxy`",
            ));
        }
        if self.allow.is_empty() && !self.allow_everyone {
            return Err(Error::usage(
                "say who may call: pass --allow with the keys that `blixard key show` prints for the callers, or --allow-everyone",
            ));
        }
        let reach = match (self.relay.is_empty(), credentials.internet) {
            (false, _) => Reach::Relays(self.relay.clone()),
            (true, true) => Reach::Internet,
            (true, false) => Reach::Direct,
        };
        let remote = self.target.open().await?;
        let callers = Callers {
            keys: self.allow.iter().map(|key| *key.as_bytes()).collect(),
            log: RareWarning::default(),
        };
        let router = Router::new()
            .fallback(upstream::logged(remote.channel()))
            .layer(Admit(Arc::new(callers)));
        let network = self.target.network(&credentials)?.reach(reach.clone());
        let max_bytes = self.buffer.max_buffer_bytes;
        let mut server = serve(router)
            .limits(self.target.sizes.of_tunnel())
            .iroh_with(move |it| {
                IrohServer::new(it)
                    .max_inbound_bytes(max_bytes)
                    .max_unread_bytes(max_bytes)
            })
            .network(network);
        if self.allow_everyone {
            server = server.allow_everyone();
        }
        if let Some(path) = &credentials.key_file {
            server = server.key_file(path);
        }
        if let Some(address) = &self.bind {
            server = server.bind(address);
        }
        let server = server.spawn().await.map_err(Error::rejected)?;
        upstream::check(&remote).await;

        let mut signals = signals()?;
        output.result(
            &json!({ "ticket": server.ticket(), "key": server.id().to_string() }),
            [server.ticket()],
        )?;
        let hints = [
            (true, "Forwarding calls until Ctrl-C."),
            (
                credentials.key_file.is_none(),
                "The ticket ends with this process; --key-file keeps it valid.",
            ),
            (
                reach == Reach::Direct,
                "Callers need a route to this machine; --internet also works behind NAT.",
            ),
        ];
        hints
            .into_iter()
            .filter(|(applies, _)| *applies)
            .for_each(|(_, hint)| output.hint(hint));
        signals.next().await;
        let shutdown = async {
            server.shutdown().await;
            remote.close().await
        };
        tokio::select! {
            closed = shutdown => closed?,
            () = signals.next() => {}
        }
        Ok(())
    }
}

struct Callers {
    /// Empty if everyone may call.
    keys: HashSet<[u8; 32]>,
    log: RareWarning,
}

impl Callers {
    fn contains(&self, peer: &Peer) -> bool {
        self.keys.is_empty() || peer.key().is_some_and(|key| self.keys.contains(key))
    }
}

/// Rejects unknown callers, and names the others in the metadata.
struct Admit(Arc<Callers>);

impl Layer for Admit {
    type Dispatch<D: Dispatch> = Admitted<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Admitted<D> {
        Admitted(Arc::clone(&self.0), inner)
    }

    // Unknown callers then cannot use up the connections of the others.
    fn is_rule(&self) -> bool {
        true
    }

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        (!self.0.keys.is_empty()).then(|| {
            if self.0.contains(peer) {
                Standing::Member
            } else {
                Standing::Unknown
            }
        })
    }
}

struct Admitted<D>(Arc<Callers>, D);

impl<D: Dispatch> Dispatch for Admitted<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response, Status> {
        let key = request.peer.to_string();
        if !self.0.contains(&request.peer) {
            self.0
                .log
                .warn("refused a key that is not in --allow", &key);
            return Err(Status::permission_denied(format!(
                "the key {key} is not in the server's --allow"
            )));
        }
        // Replaces any value that the caller has sent.
        request.metadata.insert("blixard-peer", key)?;
        self.1.dispatch(request).await
    }
}
