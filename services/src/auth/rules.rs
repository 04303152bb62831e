//! [`Rules`]: checks peers against the policy and their current roles.

use std::sync::Arc;

use arc_swap::ArcSwap;
use blixard_rpc::{
    Peer, Result, Status,
    call::{KeyId, Standing},
    internal::LogLimiter,
};

use super::{
    changes::Changes,
    peers::{Peers, Roles},
    policy::{Needed, Policy},
    role::Role,
};
use crate::permit::Check;

/// The policy and the current roles of the peers.
pub(super) struct Rules {
    pub(super) policy: Policy,
    pub(super) peers: ArcSwap<Peers>,
    /// Notified after `peers` has changed.
    pub(super) changes: Changes,
    /// Limits of the log for unknown and for known peers, in this order. They are separate, so that a flood of calls
    /// from unknown peers cannot hide denied calls of known peers.
    denials: [LogLimiter<1, DENIALS_PER_SECOND>; 2],
}

impl Rules {
    pub(super) fn new(peers: Peers, policy: Policy) -> Self {
        Self {
            policy,
            peers: ArcSwap::from_pointee(peers),
            changes: Changes::new(),
            denials: Default::default(),
        }
    }

    /// Returns whether the peer has the permissions of this role.
    pub(super) fn covers(&self, peer: &Peer, role: Role) -> bool {
        let peers = self.peers.load();
        peers.find(peer).is_some_and(|roles| roles.covers(role))
    }

    /// Returns whether the peer may call the method at `path`, without a line in the log.
    pub(super) fn permits(&self, peer: &Peer, path: &str) -> bool {
        match self.policy.of(path) {
            Needed::Nothing => true,
            Needed::Role(role) => self.covers(peer, role),
        }
    }

    pub(super) fn standing(&self, peer: &Peer) -> Standing {
        let peers = self.peers.load();
        match peers.find(peer) {
            Some(roles) if roles.covers(Role::Node) => Standing::Node,
            Some(roles) if roles.covers(Role::Operator) => Standing::Operator,
            Some(_) => Standing::Member,
            None if self.policy.has_open_methods() => Standing::Guest,
            None => Standing::Unknown,
        }
    }

    /// Checks whether the peer may call the method at `path`, and returns its roles. Denials are logged.
    pub(super) fn admit(&self, peer: &Peer, path: &str) -> Result<Option<Arc<Roles>>> {
        let peers = self.peers.load();
        let known = peers.find(peer);
        let needed = match self.policy.of(path) {
            Needed::Role(role) if !known.is_some_and(|known| known.covers(role)) => role,
            _ => return Ok(known.cloned()),
        };
        let known = known.map(|known| (known.name.clone(), known.list()));
        drop(peers);
        Err(self.denied(peer, path, needed, known))
    }

    fn denied(
        &self,
        peer: &Peer,
        path: &str,
        needed: Role,
        known: Option<(String, String)>,
    ) -> Status {
        let line = self.denials[usize::from(known.is_some())].permit();
        // The file of roles contains keys. A peer with a certificate is displayed by the name in the certificate.
        let key = peer.certificate().and_then(|_| KeyId::of(peer).next());
        let key = key.map(|key| key.to_string());
        let Some((name, roles)) = known else {
            if let Some(left_out) = line {
                tracing::warn!(%peer, key, method = ?path, %needed, left_out, "a call from an unknown peer was denied");
            }
            return Status::permission_denied(unknown(peer));
        };
        if let Some(left_out) = line {
            tracing::warn!(%peer, key, name, roles, method = ?path, %needed, left_out, "a call was denied");
        }
        Status::permission_denied(format!(
            "{name} may not call {path}: it needs the role {needed}, and {name} has {roles}"
        ))
    }
}

impl Check for Rules {
    fn check(&self, peer: &Peer, path: &str) -> Result<()> {
        self.admit(peer, path).map(drop)
    }
}

fn unknown(peer: &Peer) -> String {
    match KeyId::of(peer).next() {
        Some(key) => format!("the key {key} has no role here"),
        None => format!(
            "{peer} has not proved its identity: roles are assigned to keys, which iroh and mutual TLS prove"
        ),
    }
}

/// Maximum rate of log lines for denied calls, so that a peer cannot fill the disk.
const DENIALS_PER_SECOND: u8 = 20;

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Write},
        sync::Mutex,
    };

    use blixard_rpc::{Code, call::Certificate};

    use super::*;

    /// Captures log output as text.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn check(peer: Peer, path: &str, says: &[&str], logs: &[&str]) {
        let source = format!(
            "[peers.ada]\nkey = '{}'\nroles = ['viewer']",
            "07".repeat(32)
        );
        let rules = Rules::new(Peers::parse(&source, "").unwrap(), Policy::new());
        let log = Log::default();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer({
            let log = log.clone();
            move || log.clone()
        });
        let checked =
            tracing::subscriber::with_default(subscriber.finish(), || rules.check(&peer, path));
        let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        let message = match &checked {
            Ok(()) => String::new(),
            Err(status) => {
                assert_eq!(status.code(), Code::PermissionDenied);
                status.message().to_owned()
            }
        };
        assert_eq!(log.lines().count(), usize::from(checked.is_err()), "{log}");
        for (text, parts) in [(&message, says), (&log, logs)] {
            assert_eq!(text.is_empty(), parts.is_empty(), "{text}");
            for part in parts {
                assert!(text.contains(part), "{text:?} does not say {part:?}");
            }
        }
    }

    const START: &str = "/blixard.vm.v1.VmService/Start";
    const GET: &str = "/blixard.vm.v1.VmService/Get";

    #[test]
    fn denials_are_explained_to_the_peer_and_logged() {
        let ada = Peer::Key([7; 32]);
        check(ada.clone(), GET, &[], &[]);
        check(
            ada.clone(),
            START,
            &[
                "ada may not call",
                START,
                "the role operator, and ada has viewer",
            ],
            &["WARN", "0707", "ada", START, "needed=operator"],
        );
        // A path sent by a peer cannot forge a second log line.
        check(ada, "/a/b\nWARN c", &["admin"], &["/a/b\\nWARN c"]);
        // An unknown peer is not told which role the method requires.
        check(
            Peer::Key([8; 32]),
            GET,
            &["the key 0808", "has no role here"],
            &["WARN", "0808", "unknown", GET],
        );
        let address = Peer::Address(([127, 0, 0, 1], 7).into());
        check(
            address,
            GET,
            &["127.0.0.1:7 has not proved its identity"],
            &["127.0.0.1:7"],
        );
        check(
            Peer::Memory,
            GET,
            &["memory has not proved its identity"],
            &["memory"],
        );
        // The key has the form that the file of roles needs.
        let ecdsa = Certificate::new("", vec!["node-1".into()], None);
        let id = format!("sha256:{}", "09".repeat(32));
        check(
            Peer::Certificate(ecdsa.with_public_key_sha256([9; 32])),
            GET,
            &[&format!("the key {id} has no role here")],
            &["node-1", &id],
        );
        let ed25519 = Certificate::new("", vec!["node-1".into()], Some([7; 32]));
        check(Peer::Certificate(ed25519), GET, &[], &[]);
    }
}
