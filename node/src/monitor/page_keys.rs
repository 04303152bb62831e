//! [`PageKeys`]: the secrets with which the holders of a role open the status page.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

/// Issues and checks secrets. A secret names a key, and works while that key has a role, so the node stores none.
#[derive(Clone)]
pub(crate) struct PageKeys {
    address: SocketAddr,
    signing_key: [u8; 32],
    has_role: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl PageKeys {
    /// `node_secret` is the content of the file with the secret key of the node.
    pub(crate) fn new(
        mut address: SocketAddr,
        node_secret: &[u8],
        has_role: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        // A link needs the address of a host.
        match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Self {
            address,
            signing_key: blake3::derive_key("blixard 2027-01-05 status page", node_secret),
            has_role: Arc::new(has_role),
        }
    }

    /// Returns the address of the page for the holder of a key. A browser keeps the part after `#` out of its requests.
    pub(crate) fn link(&self, key: &str) -> String {
        format!("http://{}/#{key}.{}", self.address, self.sign(key))
    }

    pub(super) fn accepts(&self, secret: &str) -> bool {
        // The comparison of hashes takes constant time.
        secret.split_once('.').is_some_and(|(key, signature)| {
            blake3::Hash::from_hex(signature).is_ok_and(|it| it == self.sign(key))
                && (self.has_role)(key)
        })
    }

    fn sign(&self, key: &str) -> blake3::Hash {
        blake3::keyed_hash(&self.signing_key, key.as_bytes())
    }
}

impl std::fmt::Debug for PageKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PageKeys").field(&self.address).finish()
    }
}
