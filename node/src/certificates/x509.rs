//! [`Fields`]: the fields of a certificate that an authority needs to sign and renew certificates.

use std::{net::IpAddr, ops::Range, time::SystemTime};

use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, prelude::FromDer as _,
    x509::SubjectPublicKeyInfo,
};

/// Fields of an X.509 certificate.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    /// Name of the authority that has issued the certificate, in DER.
    pub(crate) issuer: Vec<u8>,
    /// Name of the holder, in DER.
    pub(crate) subject: Vec<u8>,
    /// Common name of the holder, or an empty text.
    pub(crate) common_name: String,
    pub(crate) valid: Range<SystemTime>,
    /// `SubjectPublicKeyInfo` of the key, in DER.
    pub(crate) public_key: Vec<u8>,
    /// Host names, IP addresses and URIs.
    pub(crate) names: Vec<String>,
}

impl Fields {
    /// Reads all certificates in a PEM file. Returns `None` if one of them cannot be read.
    pub(crate) fn of_pem(pem: &str) -> Option<Vec<Self>> {
        // Each block is parsed alone, because `parse_many` would skip a block without its end.
        let blocks = pem.match_indices(BEGIN).map(|(at, _)| &pem[at..]);
        blocks
            .map(|block| Self::of_der(pem::parse(block).ok()?.contents()))
            .collect()
    }

    fn of_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        // The parser accepts bytes after the key, and then returns a truncated key.
        key_bytes(certificate.public_key().raw)?;
        let (subject, valid) = (certificate.subject(), certificate.validity());
        let common_name = subject.iter_common_name().next();
        let common_name = common_name.and_then(|it| it.as_str().ok());
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|it| &it.value.general_names);
        Some(Self {
            issuer: certificate.issuer().as_raw().to_vec(),
            subject: subject.as_raw().to_vec(),
            common_name: common_name.unwrap_or_default().to_owned(),
            valid: valid.not_before.to_datetime().into()..valid.not_after.to_datetime().into(),
            public_key: certificate.public_key().raw.to_vec(),
            names: names.filter_map(name).collect(),
        })
    }
}

/// Returns the bytes of the key in a `SubjectPublicKeyInfo`, without its algorithm.
pub(crate) fn key_bytes(public_key: &[u8]) -> Option<Vec<u8>> {
    let (_, info) = SubjectPublicKeyInfo::from_der(public_key).ok()?;
    Some(info.subject_public_key.data.into_owned())
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(text) | GeneralName::URI(text) => Some(text.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, DnType, KeyPair, PublicKeyData as _, date_time_ymd};

    use super::*;

    #[test]
    fn certificates_are_read_as_editors_save_them_and_refused_if_damaged() {
        let names = ["node-1", "192.0.2.1", "2001:db8::1"].map(str::to_owned);
        let mut params = CertificateParams::new(names.clone()).unwrap();
        params.distinguished_name.push(DnType::CommonName, "Zoë");
        // Times from 2050 on have another encoding.
        params.not_before = date_time_ymd(1970, 1, 2);
        params.not_after = date_time_ymd(2050, 1, 1);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let day = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);

        let saved = format!("\u{feff}{pem}a note\n{}{pem}", key.serialize_pem());
        let all = Fields::of_pem(&saved.replace('\n', "\r\n")).unwrap();
        assert_eq!(all.len(), 2);
        for fields in all {
            assert_eq!(fields.names, names);
            assert_eq!(fields.common_name, "Zoë");
            assert_eq!(fields.issuer, fields.subject);
            assert_eq!(fields.valid, day(1)..day(29_220));
            assert_eq!(fields.public_key, key.subject_public_key_info());
            assert_eq!(key_bytes(&fields.public_key).unwrap(), key.public_key_raw());
        }
        let half = &pem[..pem.len() / 2];
        let mut short_key = pem::parse(&pem).unwrap().into_contents();
        let key = key.public_key_raw();
        let at = short_key.windows(key.len()).position(|it| it == key);
        short_key[at.unwrap() - 2] -= 1;
        for damaged in [
            format!("{pem}{half}"),
            format!("{half}{pem}"),
            pem.replacen("MII", "AAA", 1),
            pem::encode(&pem::Pem::new("CERTIFICATE", short_key)),
        ] {
            assert!(Fields::of_pem(&damaged).is_none(), "{damaged}");
        }
    }
}
