//! [`Revocations`]: the peers that a server refuses, and the file in which they outlast a restart.
//!
//! The file has one peer in each line, followed by the reason: `key:HEX`, `certificate:HEX` with the DER encoding, `address:IP` or
//! `user:ID`. Empty lines and lines that begin with `#` are skipped.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    sync::{
        Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use tokio::sync::Notify;

use crate::{
    call::{Certificate, Peer},
    message::{Result, Status},
    platform::{
        StateFile, lock,
        text::{OneLine, warn},
        until,
    },
};

#[derive(Default)]
pub(super) struct Revocations {
    reasons: RwLock<HashMap<Peer, String>>,
    /// One for each server that shares the list. Locked during a whole change, so that the files have the changes in their order. Checks of callers never wait for the disk.
    files: Mutex<Vec<StateFile>>,
    /// Whether a server with this list is found by its address, so that its clients return after a restart.
    pub(super) expects_file: AtomicBool,
    on_revoked: Notify,
}

impl Revocations {
    /// Revokes an [`identity`], and returns the status for its connections.
    pub(super) fn add(&self, peer: &Peer, reason: &str) -> Status {
        let files = lock(&self.files);
        let before = self.change(|reasons| reasons.insert(peer.clone(), reason.to_owned()));
        self.on_revoked.notify_waiters();
        let line = line_of(peer, reason).filter(|_| before.as_deref() != Some(reason));
        if line.is_some() && files.is_empty() && self.expects_file.load(Relaxed) {
            warn(&format!(
                "the revocation of {peer} ends with this process, because the server has no key and no fixed address of its own: name a file with `store_revocations`"
            ));
        }
        for (file, line) in files.iter().filter_map(|file| Some((file, line.as_ref()?))) {
            // The line break ends a line that an editor has left open.
            if !file.append(&format!("\n{line}")).unwrap_or(false)
                && let Err(error) = self.write(file)
            {
                warn(&format!(
                    "the revocation of {peer} ends with this process, because it cannot be stored: {error}"
                ));
            }
        }
        refusal(reason)
    }

    pub(super) fn remove(&self, peer: &Peer) -> bool {
        let files = lock(&self.files);
        let was_revoked = self.change(|reasons| reasons.remove(peer)).is_some();
        if was_revoked && let Err(error) = files.iter().try_for_each(|file| self.write(file)) {
            warn(&format!(
                "{peer} is revoked again after a restart, because the change cannot be stored: {error}"
            ));
        }
        was_revoked
    }

    /// Returns the refusal of a revoked peer.
    pub(super) fn of(&self, peer: &Peer) -> Option<Status> {
        let reasons = self.reasons.read().unwrap_or_else(PoisonError::into_inner);
        if reasons.is_empty() {
            return None;
        }
        let of_process = || match peer {
            Peer::Local { process, .. } => reasons.get(&Peer::process((*process)?)),
            _ => None,
        };
        reasons
            .get(&identity(peer))
            .or_else(of_process)
            .map(|reason| refusal(reason))
    }

    /// Waits until the peer is revoked.
    pub(super) async fn revoked(&self, peer: &Peer) -> Status {
        until(&self.on_revoked, || self.of(peer)).await
    }

    #[cfg(feature = "grpc")]
    pub(super) fn is_stored(&self) -> bool {
        !lock(&self.files).is_empty()
    }

    /// Adds the revocations of `file`. Afterwards, each file has all revocations, or `on_unwritten` has received the reason.
    pub(super) fn store_in(
        &self,
        file: StateFile,
        on_unwritten: impl Fn(Status) -> Result<()>,
    ) -> Result<()> {
        let mut files = lock(&self.files);
        if files.contains(&file) {
            return Ok(());
        }
        let failed = |error| {
            Status::failed_precondition(format!("cannot use the file of revoked peers {error}"))
        };
        let stored = read(&file).map_err(failed)?;
        let in_file = stored.len();
        let (before, after) = self.change(|reasons| {
            let before = reasons.len();
            reasons.extend(stored);
            (before, reasons.len())
        });
        self.on_revoked.notify_waiters();
        let others = files.iter().filter(|_| before < after);
        for outdated in others.chain((in_file < after).then_some(&file)) {
            self.write(outdated)
                .map_err(failed)
                .or_else(&on_unwritten)?;
        }
        files.push(file);
        Ok(())
    }

    fn change<T>(&self, change: impl FnOnce(&mut HashMap<Peer, String>) -> T) -> T {
        change(&mut self.reasons.write().unwrap_or_else(PoisonError::into_inner))
    }

    fn write(&self, file: &StateFile) -> io::Result<()> {
        let reasons = self.reasons.read().unwrap_or_else(PoisonError::into_inner);
        let mut lines = Vec::from_iter(
            reasons
                .iter()
                .filter_map(|(peer, reason)| line_of(peer, reason)),
        );
        drop(reasons);
        lines.sort_unstable();
        lines.insert(0, HEADING.to_owned());
        file.write(&lines.join("\n"))
    }
}

/// Returns the part of an identity that is the same on all transports and connections.
pub(super) fn identity(peer: &Peer) -> Peer {
    match (peer.key(), peer) {
        (Some(key), _) => Peer::Key(*key),
        (None, Peer::Address(address)) => Peer::Address((address.ip().to_canonical(), 0).into()),
        (None, Peer::Local { user: Some(id), .. }) => Peer::user(*id),
        (None, _) => peer.clone(),
    }
}

fn refusal(reason: &str) -> Status {
    Status::permission_denied(format!("revoked: {reason}"))
}

/// Returns `None` for an identity that means another caller after a restart, such as the id of a process.
fn line_of(peer: &Peer, reason: &str) -> Option<String> {
    let name = match peer {
        Peer::Key(key) => format!("key:{}", HEXLOWER.encode(key)),
        Peer::Certificate(certificate) => {
            format!("certificate:{}", HEXLOWER.encode(certificate.der()))
        }
        Peer::Address(address) => format!("address:{}", address.ip()),
        Peer::Local { user, .. } => format!("user:{}", (*user)?),
        Peer::Memory | Peer::Unknown => return None,
    };
    Some(format!("{name} {}", OneLine(reason)))
}

fn peer_of(name: &str) -> Option<Peer> {
    let (kind, value) = name.split_once(':')?;
    let bytes = || HEXLOWER_PERMISSIVE.decode(value.as_bytes()).ok();
    Some(match kind {
        "key" => Peer::Key(bytes()?.try_into().ok()?),
        "certificate" => Peer::Certificate(Certificate::new(bytes()?, Vec::new(), None)),
        "address" => identity(&Peer::Address((value.parse::<IpAddr>().ok()?, 0).into())),
        "user" => Peer::user(value.parse().ok()?),
        _ => return None,
    })
}

fn read(file: &StateFile) -> io::Result<HashMap<Peer, String>> {
    let Some((path, text)) = file.read()? else {
        return Ok(HashMap::new());
    };
    tracing::info!(path = %OneLine(path.display()), "reading the revoked peers");
    let lines = text.lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number)| {
            let (name, reason) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let peer = peer_of(name).ok_or_else(|| {
                io::Error::other(format!(
                    "{}: line {number} names no peer; write `key:` with 64 hexadecimal digits, `address:IP` or `user:ID`, or delete the line",
                    path.display()
                ))
            })?;
            Ok((peer, reason.trim().to_owned()))
        })
        .collect()
}

const HEADING: &str = "# The peers that this server refuses, each with the reason. The server reads this file at its start.";
