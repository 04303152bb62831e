//! [`Tickets`]: decides which clients may connect to a server that has no rule.
//!
//! The secret of a ticket is a hash of the server's secret key and of an edition. The ticket therefore survives a restart whenever the key
//! does, and needs no file until its owner replaces it.

use std::{
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use data_encoding::HEXLOWER;
use iroh::SecretKey;
use tokio::sync::watch;

use super::{peer::IrohPeer, quic::Quic};
use crate::{
    message::{Result, Status},
    middleware::{Authorize, Caller},
    platform::{StateFile, key_file, timeout},
    server::Router,
    transport::link::{FirstStream, REFUSED_CODE, Secret},
};

/// The key of a server, and how long it lasts.
#[derive(Clone, Copy)]
pub(crate) enum KeySource<'a> {
    /// The key ends with the process, or with the simulation.
    Temporary,
    /// The program has supplied the key.
    Given,
    File(&'a Path),
}

#[derive(Default)]
pub(super) struct Tickets {
    /// `None` until the server knows its key. Nobody can have a ticket before that.
    secret: watch::Sender<Option<Secret>>,
    key: OnceLock<(SecretKey, Option<StateFile>)>,
}

/// The reason for which a server without a rule admits a connection.
pub(super) enum Permission {
    Ticket(Holder),
    /// These services know the key of the client, which may call only them.
    Known(Vec<&'static str>),
}

/// A connection that has presented the ticket.
pub(super) struct Holder(watch::Receiver<Option<Secret>>);

impl Tickets {
    /// Tells the server its key, and reads what it has stored for that key. A ticket belongs to one key, so only a server with a rule
    /// accepts another key later.
    pub(super) fn open(
        &self,
        router: &Router,
        key: &SecretKey,
        source: KeySource<'_>,
    ) -> Result<()> {
        if let Some((first, _)) = self.key.get() {
            if first.public() == key.public() || router.has_rule() {
                return Ok(());
            }
            return Err(Status::failed_precondition(
                "this `IrohServer`, or a clone of it, has the ticket of another key: create a server for each key",
            ));
        }
        let file = |extension| match source {
            KeySource::Temporary => None,
            KeySource::Given => Some(StateFile::of_key(key.public(), None, extension)),
            KeySource::File(path) => Some(StateFile::of_key(key.public(), Some(path), extension)),
        };
        if let (Some(peers), Some(file)) = (&router.peers, file("revoked")) {
            peers.store_in(file)?;
        }
        let file = file(EXTENSION);
        let edition = file.as_ref().map_or(Ok(String::new()), read_edition)?;
        if self.key.set((key.clone(), file)).is_ok() {
            self.secret.send_replace(Some(derive(key, &edition)));
        }
        Ok(())
    }

    /// Returns the tickets for a copy of the server with other settings. The copy shares a ticket that may have been issued already.
    pub(super) fn of_copy(self: &Arc<Self>) -> Arc<Self> {
        self.key
            .get()
            .map_or_else(Arc::default, |_| Arc::clone(self))
    }

    /// Adds the secret to the address of the server, unless a rule decides. A server that admits everyone has the secret in its ticket
    /// too, so that its clients can get that ticket before it closes.
    pub(super) fn issue(&self, router: &Router, mut address: IrohPeer) -> IrohPeer {
        address.secret = self.secret.borrow().filter(|_| !router.has_rule());
        address
    }

    pub(super) fn replace(&self, router: &Router) -> Result<()> {
        let (key, file) = self.key.get().filter(|_| !router.names_its_callers()).ok_or_else(|| {
            Status::failed_precondition("the ticket of a server with a rule or with `allow_everyone` is no permission; change who may call, or revoke the peer")
        })?;
        let edition = new_edition(file.as_ref())?;
        self.secret.send_replace(Some(derive(key, &edition)));
        Ok(())
    }

    /// Waits for the secret of a new client. Closes the connection with the reason if the client lacks it, and returns that reason.
    pub(super) async fn check<L: Quic>(
        &self,
        link: &L,
        max_wait: Duration,
        router: &Router,
    ) -> Result<(FirstStream<L>, Permission), Option<Status>> {
        let presented = timeout(max_wait, async {
            let mut first = FirstStream::accept(link).await.ok()?;
            Some((first.read_secret().await, first))
        })
        .await;
        let mut current = self.secret.subscribe();
        let services = router.services_that_know(&link.peer());
        let refusal = match presented {
            // Clients also connect to measure the distance, or to find out whether the server has restarted.
            Ok(None) => return Err(None),
            Ok(Some((Some(secret), first))) if *current.borrow_and_update() == Some(secret) => {
                return Ok((first, Permission::Ticket(Holder(current))));
            }
            Ok(Some((_, first))) if !services.is_empty() => {
                return Ok((first, Permission::Known(services)));
            }
            Ok(Some(_)) if current.borrow().is_none() => Status::unavailable(
                "the server has no ticket yet: its program must call `IrohServer::peer`, or give it a rule",
            ),
            Ok(Some((Some(_), _))) => Status::permission_denied(
                "the ticket is not valid: the server has replaced it; ask its owner for the current one",
            ),
            Ok(Some((None, _))) => Status::permission_denied(
                "the server admits only clients with its ticket: connect with the whole text of `server.ticket()`, \
                 or give the server a rule such as `Authorize`, or `.allow_everyone()`",
            ),
            Err(_) => Status::unavailable(format!(
                "the client has not presented its ticket within {max_wait:?}"
            )),
        };
        Err(Some(refuse(link, refusal)))
    }
}

/// Closes a connection so that its client reports this status, and returns the status.
pub(super) fn refuse(link: &impl Quic, refusal: Status) -> Status {
    link.close_with(REFUSED_CODE + refusal.code().number(), refusal.message());
    refusal
}

impl Holder {
    /// Completes when the ticket is replaced.
    pub(super) async fn expired(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Returns the router for a connection without a ticket, which may call only these services.
pub(super) fn restricted(router: &Router, services: Vec<&'static str>) -> Router {
    const REFUSAL: &str = "this service admits only clients with the ticket of the server: connect with that ticket, or give the server a rule such as `Authorize`";
    let rule = move |caller: &Caller<'_>| match caller.path().split('/').nth(1) {
        Some(service) if services.contains(&service) => Ok(()),
        _ => Err(Status::permission_denied(REFUSAL)),
    };
    router.clone().layer(Authorize::new(rule))
}

/// Gives the server of a key file another ticket from its next start.
pub(crate) fn replace_stored(key: &SecretKey, key_file: &Path) -> Result<()> {
    new_edition(Some(&StateFile::of_key(
        key.public(),
        Some(key_file),
        EXTENSION,
    )))
    .map(drop)
}

fn derive(key: &SecretKey, edition: &str) -> Secret {
    let mut hasher = blake3::Hasher::new_derive_key("blixard-rpc secret of a ticket, version 1");
    let mut secret = [0; Secret::BYTES];
    hasher
        .update(&key.to_bytes())
        .update(edition.as_bytes())
        .finalize_xof()
        .fill(&mut secret);
    Secret(secret)
}

/// An empty file must not bring back the first ticket, which its owner has replaced.
fn read_edition(file: &StateFile) -> Result<String> {
    let failed =
        |why| Status::failed_precondition(format!("cannot use the file of the ticket {why}"));
    let Some((path, text)) = file.read().map_err(|error| failed(error.to_string()))? else {
        return Ok(String::new());
    };
    match text.trim() {
        "" => Err(failed(format!(
            "{}: it is empty; write any text into it to get a new ticket",
            path.display()
        ))),
        edition => Ok(edition.to_owned()),
    }
}

fn new_edition(file: Option<&StateFile>) -> Result<String> {
    let edition = HEXLOWER.encode(&key_file::generate().to_bytes()[..Secret::BYTES]);
    if let Some(file) = file {
        let written = file.write(&format!("{edition}\n"));
        written.map_err(|error| {
            Status::failed_precondition(format!("cannot store the new ticket: {error}"))
        })?;
    }
    Ok(edition)
}

/// Extension of the file with the edition.
const EXTENSION: &str = "ticket";
