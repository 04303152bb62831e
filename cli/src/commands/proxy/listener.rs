//! [`OwnerListener`]: a TCP port that only one user of this machine can use.

use std::{io, net::SocketAddr};

use blixard_rpc::{Peer, transport::grpc::Listener};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::owner::user_of;
use crate::upstream::RareWarning;

/// Closes the connections of other users before it reads from them, so that they learn neither the schema nor the state of the target.
pub(super) struct OwnerListener {
    listener: TcpListener,
    owner: u32,
    /// Accepted connections whose user is being looked up. They are kept here, because `accept` can be cancelled.
    checks: JoinSet<(Option<u32>, TcpStream, Peer)>,
    log: RareWarning,
}

impl OwnerListener {
    pub(super) fn new(listener: TcpListener, owner: u32) -> Self {
        Self {
            listener,
            owner,
            checks: JoinSet::new(),
            log: RareWarning::default(),
        }
    }

    fn refuse(&self, user: Option<u32>) {
        let caller = user.map_or_else(
            || "a connection without a local user".to_owned(),
            |user| format!("the user {user}"),
        );
        self.log.warn(
            &format!("refused {caller}"),
            "the proxy serves only the user that has started it; --all-users admits the others",
        );
    }
}

impl Listener for OwnerListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Peer)> {
        loop {
            tokio::select! {
                Some(checked) = self.checks.join_next() => match checked? {
                    (Some(user), stream, peer) if user == self.owner => return Ok((stream, peer)),
                    (user, ..) => self.refuse(user),
                },
                accepted = Listener::accept(&mut self.listener), if self.checks.len() < MAX_CHECKS => {
                    let (stream, peer) = accepted?;
                    self.checks.spawn_blocking(move || {
                        let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
                        (ends.and_then(|(client, server)| user_of(client, server)), stream, peer)
                    });
                }
            }
        }
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        self.listener.local_addr().ok()
    }
}

/// Maximum number of concurrent lookups, each of which needs a thread.
const MAX_CHECKS: usize = 4;
