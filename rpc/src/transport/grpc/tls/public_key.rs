//! [`PublicKey`]: the public key in the certificate of a peer.

use std::fmt;

use der::{Decode as _, asn1::BitStringRef};
use tokio_rustls::rustls::{
    crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer, alg_id},
};
use webpki::EndEntityCert;

use super::key_link::linked_key;
use crate::{call::KeyId, transport::credentials::element};

/// Public key of any kind, as the `SubjectPublicKeyInfo` in a certificate.
#[derive(Debug)]
pub(crate) struct PublicKey {
    info: SubjectPublicKeyInfoDer<'static>,
    /// Ed25519 key that a link in the certificate proves.
    linked: Option<[u8; 32]>,
}

impl PublicKey {
    pub(crate) fn of(certificate: &EndEntityCert<'_>) -> Self {
        let info = certificate.subject_public_key_info();
        Self {
            linked: linked_key(certificate, &info),
            info,
        }
    }

    /// Returns the key that a peer has proved in a handshake with these certificates, or `None` if the peer has sent no X.509 certificate.
    pub(crate) fn proved(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let certificate = EndEntityCert::try_from(certificates?.first()?);
        Some(Self::of(&certificate.ok()?))
    }

    /// Returns the key if it is an Ed25519 key, or the Ed25519 key that is linked to it.
    pub(crate) fn ed25519(&self) -> Option<[u8; 32]> {
        let own = self.parts().filter(|(id, _)| **id == *alg_id::ED25519);
        own.and_then(|(_, key)| key.try_into().ok()).or(self.linked)
    }

    /// Returns the SHA-256 of the key.
    pub(crate) fn sha256(&self) -> [u8; 32] {
        let mut hash = [0; 32];
        if let Some(suite) = TLS13_AES_128_GCM_SHA256.tls13() {
            hash.copy_from_slice(suite.common.hash_provider.hash(&self.info).as_ref());
        }
        hash
    }

    /// Returns whether this is the key with this id.
    pub(crate) fn is(&self, id: &KeyId) -> bool {
        match id {
            KeyId::Ed25519(key) => self.ed25519().as_ref() == Some(key),
            KeyId::Sha256(hash) => self.sha256() == *hash,
        }
    }

    /// Returns the content of the algorithm identifier, and the key.
    fn parts(&self) -> Option<(&[u8], &[u8])> {
        let (_, info, []) = element(&self.info)? else {
            return None;
        };
        let (der::Tag::Sequence, algorithm, key) = element(info)? else {
            return None;
        };
        Some((algorithm, BitStringRef::from_der(key).ok()?.as_bytes()?))
    }

    fn kind(&self) -> &'static str {
        let kinds = [
            (alg_id::ECDSA_P256, "ECDSA key on P-256"),
            (alg_id::ECDSA_P384, "ECDSA key on P-384"),
            (alg_id::RSA_ENCRYPTION, "RSA key"),
        ];
        let algorithm = self.parts().map(|(algorithm, _)| algorithm);
        let known = kinds.iter().find(|(id, _)| algorithm == Some(id));
        known.map_or("unknown kind of key", |(_, kind)| kind)
    }
}

/// Writes the id of the key, and its kind.
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ed25519() {
            Some(key) => write!(f, "Ed25519 key {}", KeyId::Ed25519(key)),
            None => write!(f, "{} {}", self.kind(), KeyId::Sha256(self.sha256())),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        CertificateParams, KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PublicKeyData as _,
        SanType, SigningKey as _,
    };

    use super::*;
    use crate::transport::grpc::tls::key_link;

    /// First bytes of the `SubjectPublicKeyInfo` of an Ed25519 key (RFC 8410, section 4).
    const ED25519: [u8; 12] = [
        0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00,
    ];

    fn key(info: &[u8]) -> PublicKey {
        PublicKey {
            info: info.to_vec().into(),
            linked: None,
        }
    }

    #[test]
    fn only_ed25519_keys_are_keys_of_peers() {
        let mut spki = ED25519.to_vec();
        spki.extend([7; 32]);
        assert_eq!(key(&spki).ed25519(), Some([7; 32]));
        // An X25519 key, and a key with an unused bit.
        for (at, byte) in [(8, 0x6e), (11, 1)] {
            let mut other = spki.clone();
            other[at] = byte;
            assert_eq!(key(&other).ed25519(), None);
        }
        spki.push(0);
        assert_eq!(key(&spki).ed25519(), None);
        assert!(key(&[]).to_string().starts_with("unknown kind of key"));
    }

    #[test]
    fn kinds_of_keys_are_named() {
        for (pair, says) in [
            (
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
                "ECDSA key on P-256 sha256:",
            ),
            (
                KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384),
                "ECDSA key on P-384 sha256:",
            ),
            (KeyPair::generate_for(&PKCS_ED25519), "Ed25519 key "),
        ] {
            let said = key(&pair.unwrap().subject_public_key_info()).to_string();
            assert!(said.starts_with(says), "{said}");
        }
        // The hash of no bytes, as `sha256sum` prints it.
        let hash = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(
            KeyId::Sha256(key(&[]).sha256()).to_string(),
            format!("sha256:{hash}")
        );
    }

    #[test]
    fn a_link_proves_an_ed25519_key_only_in_a_certificate_for_the_signed_key() {
        let peer = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let id: [u8; 32] = peer.public_key_raw().try_into().unwrap();
        let [own, other] =
            [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let link = key_link(&id, &own.subject_public_key_info(), |message| {
            peer.sign(message).unwrap().try_into().unwrap()
        });
        let in_certificate = |key: &KeyPair, names: &[&str]| {
            let mut params = CertificateParams::default();
            let names = names
                .iter()
                .map(|it| SanType::URI((*it).try_into().unwrap()));
            params.subject_alt_names = names.collect();
            let certificate = params.self_signed(key).unwrap();
            PublicKey::proved(Some(&[certificate.der().clone()])).unwrap()
        };
        let spiffe = "spiffe://example.org/node-1";
        let linked = in_certificate(&own, &[spiffe, &link]);
        assert_eq!(linked.ed25519(), Some(id));
        assert!(linked.is(&KeyId::Ed25519(id)) && linked.is(&KeyId::Sha256(linked.sha256())));

        let changed = link.replacen("key:", "key:00", 1);
        let (another, cut) = (link.replace(&link[12..76], &"07".repeat(32)), &link[..90]);
        for (key, names) in [
            (&other, vec![&*link]),
            (&own, vec![&*changed]),
            (&own, vec![&*another]),
            (&own, vec![cut]),
            (&own, vec![cut, &link]),
            (&own, vec![spiffe]),
        ] {
            assert_eq!(in_certificate(key, &names).ed25519(), None, "{names:?}");
        }
    }
}
