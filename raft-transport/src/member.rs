//! [`Member`]: the address and the identity of a cluster member.

#[cfg(feature = "grpc")]
use blixard_rpc::transport::grpc::GrpcPeer;
#[cfg(feature = "iroh")]
use blixard_rpc::transport::iroh::IrohPeer;
use blixard_rpc::{
    Peer as Caller,
    call::{Certificate, KeyId},
};

/// Id of a member, as the engine uses it.
pub type MemberId = u64;

/// Metadata key that carries the sender's id where the transport authenticates no callers. Both sides must set `insecure = true`.
pub(crate) const INSECURE_SENDER: &str = "blixard-raft-insecure-sender";

/// Voting member or learner of the cluster, with its addresses and its identity.
///
/// The transport identifies a member by its keys or by a name in its certificate. A member proves an Ed25519 key over iroh, and the key of its
/// certificate over gRPC. If the two keys differ, add both, unless the certificate contains a `blixard_rpc::transport::grpc::key_link`. Two
/// members must not share a key or a certificate name.
///
/// Prefer keys. Every holder of a certificate with a [`certificate_name`](Self::certificate_name) of the member can send requests as the
/// member, so the authority must not sign these names for others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub(crate) id: MemberId,
    pub(crate) keys: Keys,
    pub(crate) names: Vec<String>,
    /// Whether a key was added with [`key`](Self::key), and not only with the iroh address.
    has_explicit_key: bool,
    #[cfg(feature = "iroh")]
    pub(crate) iroh: Option<IrohPeer>,
    #[cfg(feature = "grpc")]
    pub(crate) grpc: Option<GrpcPeer>,
}

impl Member {
    /// Creates a member without an address or an identity.
    #[must_use]
    pub const fn new(id: MemberId) -> Self {
        Self {
            id,
            keys: Keys::new(),
            names: Vec::new(),
            has_explicit_key: false,
            #[cfg(feature = "iroh")]
            iroh: None,
            #[cfg(feature = "grpc")]
            grpc: None,
        }
    }

    /// Sets the iroh address of the member, and adds the key in this address to its identity.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn iroh(mut self, peer: impl Into<IrohPeer>) -> Self {
        let peer = peer.into();
        let key = *peer.id().as_bytes();
        self.iroh = Some(peer);
        self.keys.add(KeyId::Ed25519(key));
        self
    }

    /// Sets the gRPC address of the member. The identity must be added with [`key`](Self::key) or
    /// [`certificate_name`](Self::certificate_name).
    ///
    /// The server at this address must prove one of the member's keys with its certificate, or a key of the address
    /// ([`GrpcPeer::key`]). Otherwise, nothing is sent to it.
    ///
    /// There is one exception: if the member has a certificate name, and no key except that of its iroh address, its certificate may belong
    /// to another key. The member is then reached at every server with a valid certificate for the host name of the address. To prevent
    /// this, set the key of the certificate with [`key`](Self::key) or [`GrpcPeer::key`].
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn grpc(mut self, peer: impl Into<GrpcPeer>) -> Self {
        self.grpc = Some(peer.into());
        self
    }

    /// Adds an Ed25519 key to the identity of the member. The member's gRPC server must prove one of its keys as well.
    #[must_use]
    pub fn key(self, key: [u8; 32]) -> Self {
        self.key_id(KeyId::Ed25519(key))
    }

    /// Adds a key of any kind to the identity of the member, such as the ECDSA key of its certificate. The member's gRPC server must prove
    /// one of its keys as well.
    #[must_use]
    pub fn key_id(mut self, key: KeyId) -> Self {
        self.has_explicit_key = true;
        self.keys.add(key);
        self
    }

    /// Adds a certificate name to the identity of the member: a host name (`node-1.example.org`) or a URI (`spiffe://example.org/node-1`).
    #[must_use]
    pub fn certificate_name(mut self, name: impl Into<String>) -> Self {
        self.names.push(name.into());
        self
    }

    /// Returns the id of the member.
    #[must_use]
    pub const fn id(&self) -> MemberId {
        self.id
    }

    /// Returns whether the authenticated caller is this member.
    #[must_use]
    pub fn is(&self, caller: &Caller) -> bool {
        KeyId::of(caller).any(|key| self.keys.has(&key))
            || caller.certificate().is_some_and(|certificate| {
                let mut names = certificate.names().iter();
                names.any(|name| self.names.contains(name))
            })
    }

    /// Returns the caller that the other members see in this member's calls, or `None` if the member has no identity.
    pub(crate) fn caller(&self) -> Option<Caller> {
        let key = self.keys.ed25519.first().copied();
        if self.names.is_empty() && self.keys.others.is_empty() {
            return key.map(Caller::Key);
        }
        let certificate = Certificate::new("", self.names.clone(), key);
        Some(Caller::Certificate(match self.keys.others.first() {
            Some(KeyId::Sha256(hash)) => certificate.with_public_key_sha256(*hash),
            _ => certificate,
        }))
    }

    /// Returns the gRPC address, with the keys of which the server must prove one.
    #[cfg(feature = "grpc")]
    pub(crate) fn grpc_peer(&self) -> Option<GrpcPeer> {
        let peer = self.grpc.clone()?;
        // Only `TransportConfig::insecure` permits addresses without TLS, where no key can be proved.
        let must_prove_key = peer.is_tls() && (self.has_explicit_key || self.names.is_empty());
        if !must_prove_key {
            return Some(peer);
        }
        Some(self.keys.iter().fold(peer, GrpcPeer::key_id))
    }

    /// Returns whether the two members have an address in common, so that one pool gives them the same connection.
    pub(crate) fn shares_address(&self, other: &Self) -> bool {
        #[cfg(feature = "iroh")]
        if self.iroh.is_some() && self.iroh == other.iroh {
            return true;
        }
        #[cfg(feature = "grpc")]
        if self.grpc.is_some() && self.grpc == other.grpc {
            return true;
        }
        self == other
    }

    /// Adds what only the configuration knows about this member: further identities, relays, and the addresses that the member lacks.
    #[cfg(feature = "openraft-0-10")]
    pub(crate) fn completed_by(mut self, configured: &Self) -> Self {
        if configured.keys.first().is_some() && !self.shares_identity(configured) {
            // The member was replaced.
            return self;
        }
        // A recorded key of a certificate replaces the configured ones, because the certificate may have been renewed.
        if self.keys.others.is_empty() {
            configured.keys.iter().for_each(|key| self.keys.add(key));
            self.has_explicit_key = configured.has_explicit_key || configured.names.is_empty();
        }
        self.names.clone_from(&configured.names);
        #[cfg(feature = "iroh")]
        if let Some(known) = &configured.iroh {
            let address = self.iroh.as_ref().unwrap_or(known).address().clone();
            // After a move, another endpoint could answer at the configured IP address.
            let has_ip = address.ip_addrs().next().is_some();
            let kept = known
                .address()
                .addrs
                .iter()
                .filter(|it| !(has_ip && it.is_ip()));
            self.iroh = Some(address.with_addrs(kept.cloned()).into());
        }
        #[cfg(feature = "grpc")]
        if let Some(known) = &configured.grpc
            && self
                .grpc
                .as_ref()
                .is_none_or(|it| it.to_string() == known.to_string())
        {
            self.grpc = Some(known.clone());
        }
        self
    }

    /// Returns whether the two members share a key or a certificate name.
    pub(crate) fn shares_identity(&self, other: &Self) -> bool {
        self.keys.iter().any(|key| other.keys.has(&key))
            || self.names.iter().any(|name| other.names.contains(name))
    }
}

/// Keys that identify a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    ed25519: Vec<[u8; 32]>,
    /// Ids of keys of other kinds.
    others: Vec<KeyId>,
}

impl Keys {
    const fn new() -> Self {
        Self {
            ed25519: Vec::new(),
            others: Vec::new(),
        }
    }

    fn add(&mut self, key: KeyId) {
        match key {
            _ if self.has(&key) => {}
            KeyId::Ed25519(key) => self.ed25519.push(key),
            key => self.others.push(key),
        }
    }

    pub(crate) fn has(&self, key: &KeyId) -> bool {
        match key {
            KeyId::Ed25519(key) => self.contains(key),
            key => self.others.contains(key),
        }
    }

    fn iter(&self) -> impl Iterator<Item = KeyId> {
        let ed25519 = self.ed25519.iter().map(|key| KeyId::Ed25519(*key));
        ed25519.chain(self.others.iter().copied())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.ed25519.is_empty() && self.others.is_empty()
    }

    /// Returns whether the Ed25519 key belongs to the member.
    pub(crate) fn contains(&self, key: &[u8; 32]) -> bool {
        self.ed25519.contains(key)
    }

    /// Returns the first Ed25519 key, which is the id of the member on iroh.
    #[cfg(feature = "openraft-0-10")]
    pub(crate) fn first(&self) -> Option<&[u8; 32]> {
        self.ed25519.first()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_recognized_by_each_of_its_keys() {
        let (ed25519, hash) = (KeyId::Ed25519([1; 32]), KeyId::Sha256([1; 32]));
        let certificate = Certificate::new("", Vec::new(), None).with_public_key_sha256([1; 32]);
        let (iroh, grpc) = (Caller::Key([1; 32]), Caller::Certificate(certificate));
        for (member, by_iroh, by_grpc) in [
            (Member::new(1).key_id(ed25519), true, false),
            (Member::new(1).key_id(hash), false, true),
            (Member::new(1).key([1; 32]).key_id(hash), true, true),
            (Member::new(1).key([2; 32]), false, false),
            (Member::new(1), false, false),
        ] {
            assert_eq!((member.is(&iroh), member.is(&grpc)), (by_iroh, by_grpc));
            assert!(member.caller().is_none_or(|caller| member.is(&caller)));
        }
        let hashed = Member::new(1).key_id(hash);
        assert!(hashed.shares_identity(&Member::new(2).key([2; 32]).key_id(hash)));
        assert!(!hashed.shares_identity(&Member::new(2).key([1; 32])));
        assert!(!hashed.keys.is_empty());
    }
}
