//! Reads certificates and private keys in PEM or DER. If a file contains something else, the error names it.
//!
//! Files may have a byte-order mark, UTF-16 text, indentation, or line breaks written as `\n`. None of these makes PEM ambiguous, so
//! [`File::read`] accepts them all. The base64 content is decoded by rustls, which reads secrets in constant time.
#![cfg_attr(
    not(feature = "grpc-tls"),
    allow(dead_code, reason = "relays need only certificates")
)]

use der::{AnyRef, Decode as _, Tag, Tagged as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use crate::message::{Result, Status};

const CERTIFICATE: &str = "CERTIFICATE";
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// PEM labels of the supported private keys.
const KEYS: [&str; 3] = ["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"];

/// Reads all certificates in a file. `what` names the argument in errors.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` with the cause if the file contains no certificate, or if a certificate cannot be read.
pub(crate) fn certificates(what: &str, file: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let File { blocks, damage } = File::read(file);
    if let Some(damage) = damage {
        return Err(invalid(what, &damage));
    }
    let certificates: Vec<_> = blocks
        .iter()
        .filter(|block| block.label == CERTIFICATE)
        .enumerate()
        .map(|(at, block)| match &block.content {
            Content::Der(der) => Ok(CertificateDer::from(der.to_vec())),
            Content::Pem(pem) => CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| {
                let problem = format!("certificate {} of it cannot be read: {error}", at + 1);
                invalid(what, &problem).with_source(error)
            }),
        })
        .collect::<Result<_>>()?;
    if certificates.is_empty() {
        return Err(invalid(what, &instead(&blocks, CERTIFICATE)));
    }
    Ok(certificates)
}

/// Reads the first private key in a file. `what` names the argument in errors.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` with the cause if the file contains no unencrypted private key, or if the key cannot be read.
pub(crate) fn private_key(what: &str, file: &[u8]) -> Result<PrivateKeyDer<'static>> {
    let File { blocks, damage } = File::read(file);
    let Some(block) = blocks
        .iter()
        .find(|block| KEYS.contains(&block.label.as_str()))
    else {
        let problem = damage.unwrap_or_else(|| instead(&blocks, "PRIVATE KEY"));
        return Err(invalid(what, &problem));
    };
    match &block.content {
        Content::Der(der) => PrivateKeyDer::try_from(der.to_vec())
            .map_err(|error| invalid(what, &format!("it cannot be read: {error}"))),
        Content::Pem(pem) => PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| {
            invalid(what, &format!("it cannot be read: {error}")).with_source(error)
        }),
    }
}

/// Creates the error for an invalid argument.
pub(crate) fn invalid(what: &str, problem: &str) -> Status {
    Status::invalid_argument(format!("{what}: {problem}"))
}

/// Content of a file.
#[derive(Debug, Default)]
struct File<'a> {
    blocks: Vec<Block<'a>>,
    /// Reason why the rest of the file could not be read.
    damage: Option<String>,
}

/// An object in a file.
#[derive(Debug)]
struct Block<'a> {
    /// PEM label, which names the type of the object.
    label: String,
    content: Content<'a>,
}

#[derive(Debug)]
enum Content<'a> {
    Der(&'a [u8]),
    /// The PEM block in the format that rustls reads.
    Pem(String),
}

impl<'a> File<'a> {
    /// Finds the objects in a file. Other text between them is ignored.
    fn read(file: &'a [u8]) -> Self {
        let mut found = Self::default();
        if file.trim_ascii().is_empty() {
            found.damage = Some("it is empty".into());
            return found;
        }
        if let Some(label) = der_label(file) {
            found.blocks.push(Block {
                label: label.into(),
                content: Content::Der(file),
            });
            return found;
        }
        let text = text(file);
        let mut rest = &*text;
        while let Some((_, after)) = rest.split_once("-----BEGIN ") {
            let Some((label, after)) = after.split_once("-----") else {
                found.damage = Some("it cannot be read: no ----- follows -----BEGIN".into());
                break;
            };
            let end = format!("-----END {label}-----");
            let Some((body, after)) = after.split_once(&end) else {
                found.damage = Some(format!("it cannot be read: there is no {end}; was it cut?"));
                break;
            };
            rest = after;
            found.blocks.push(Block::pem(label, body));
        }
        found
    }
}

impl Block<'_> {
    fn pem(label: &str, body: &str) -> Self {
        let label = match label {
            // Label in old versions of OpenSSL.
            "X509 CERTIFICATE" => CERTIFICATE,
            // Old versions of OpenSSL give encrypted keys the same label as unencrypted keys.
            _ if body.contains("DEK-Info:") => ENCRYPTED_KEY,
            _ => label,
        };
        let body: String = body.split_whitespace().collect();
        Self {
            label: label.into(),
            content: Content::Pem(format!(
                "-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"
            )),
        }
    }
}

/// Decodes the text of a file from UTF-8, or from UTF-16 with a byte order mark. Line breaks may be written as `\n`, which is common in
/// environment variables.
fn text(file: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(file);
    text.replace("\\r", "").replace("\\n", "\n")
}

/// Describes what the file contains instead of the wanted object, and how to obtain the object.
fn instead(blocks: &[Block<'_>], wanted: &str) -> String {
    let is_certificate = wanted == CERTIFICATE;
    let noun = if is_certificate {
        "certificate"
    } else {
        "private key"
    };
    let Some(block) = blocks.first() else {
        return format!(
            "there is no {noun} in it: PEM is text in UTF-8, and has it between -----BEGIN {wanted}----- and -----END {wanted}-----"
        );
    };
    let inform = match block.content {
        Content::Der(_) => " -inform DER",
        Content::Pem(_) => "",
    };
    let has = |label: &str| blocks.iter().any(|block| block.label == label);
    match block.label.as_str() {
        _ if !is_certificate && has(ENCRYPTED_KEY) => {
            format!("it is encrypted; decrypt it with `openssl pkey{inform} -in FILE -out NEW_FILE`")
        }
        "PKCS12" if is_certificate => {
            "it is a PKCS#12 file; extract the certificates with `openssl pkcs12 -nokeys -in FILE -out NEW_FILE`"
                .into()
        }
        "PKCS12" => {
            "it is a PKCS#12 file; extract the key with `openssl pkcs12 -nocerts -nodes -in FILE -out NEW_FILE`"
                .into()
        }
        "PKCS7" | "CMS" if is_certificate => format!(
            "it is a PKCS#7 file; extract the certificates with `openssl pkcs7 -print_certs{inform} -in FILE -out NEW_FILE`"
        ),
        "TRUSTED CERTIFICATE" if is_certificate => {
            "it is a certificate with settings of OpenSSL; remove them with `openssl x509 -in FILE -out NEW_FILE`"
                .into()
        }
        "OPENSSH PRIVATE KEY" if !is_certificate => {
            "it is a key of OpenSSH; convert a copy of it with `ssh-keygen -p -m PKCS8 -f COPY`, or make a new key with `openssl genpkey`"
                .into()
        }
        "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
            format!("it is a certificate request and no {noun}; an authority makes a certificate of it")
        }
        CERTIFICATE => "it is a certificate and no private key; were the two files exchanged?".into(),
        label if label.ends_with("PRIVATE KEY") && is_certificate => {
            "it is a private key and no certificate; were the two files exchanged?".into()
        }
        label => format!("it is a {label:?} and no {noun}"),
    }
}

/// Returns the PEM label of an object in DER, or `None` if the file is not in DER.
///
/// The length in the first bytes must match the size of the file, which does not happen with text.
fn der_label(file: &[u8]) -> Option<&'static str> {
    let (Tag::Sequence, object, []) = element(file)? else {
        return None;
    };
    let (first, content, rest) = element(object)?;
    let second = element(rest).map(|(tag, ..)| tag);
    Some(match (first, second) {
        (Tag::ObjectIdentifier, _) => "PKCS7",
        (Tag::Integer, Some(Tag::Sequence)) if content == [3] => "PKCS12",
        (Tag::Integer, Some(Tag::Sequence)) => "PRIVATE KEY",
        (Tag::Integer, Some(Tag::Integer)) => "RSA PRIVATE KEY",
        (Tag::Integer, Some(Tag::OctetString)) => "EC PRIVATE KEY",
        (Tag::Sequence, Some(Tag::OctetString)) => ENCRYPTED_KEY,
        (Tag::Sequence, Some(Tag::BitString)) => "PUBLIC KEY",
        (Tag::Sequence, Some(Tag::Sequence)) => {
            let (tag, _, subject) = element(content)?;
            let (_, subject, _) = element(subject)?;
            match (tag, element(subject)) {
                // A certificate request has version 0, followed by a name. A name is a sequence of sets.
                (Tag::Integer, None | Some((Tag::Set, ..))) => "CERTIFICATE REQUEST",
                _ => CERTIFICATE,
            }
        }
        _ => return None,
    })
}

/// Splits the first element off DER data. Returns its tag, its content, and the rest.
pub(crate) fn element(der: &[u8]) -> Option<(Tag, &[u8], &[u8])> {
    let (first, rest) = AnyRef::from_der_partial(der).ok()?;
    Some((first.tag(), first.value(), rest))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    const INTEGER: u8 = 0x02;
    const BIT_STRING: u8 = 0x03;
    const OCTET_STRING: u8 = 0x04;
    const OBJECT_ID: u8 = 0x06;
    const SEQUENCE: u8 = 0x30;

    /// A certificate, its key, and a certificate request, each in PEM and in DER.
    struct Made {
        certificate: (String, Vec<u8>),
        key: (String, Vec<u8>),
        request: (String, Vec<u8>),
    }

    fn made() -> Made {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let request = params.serialize_request(&key).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        Made {
            certificate: (certificate.pem(), certificate.der().to_vec()),
            key: (key.serialize_pem(), key.serialize_der()),
            request: (request.pem().unwrap(), request.der().to_vec()),
        }
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    /// Encodes a DER element with less than 128 bytes of content.
    fn der(tag: u8, content: &[&[u8]]) -> Vec<u8> {
        let content = content.concat();
        [&[tag, u8::try_from(content.len()).unwrap()], &content[..]].concat()
    }

    fn block(label: &str, body: &str) -> Vec<u8> {
        format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").into_bytes()
    }

    /// Returns the same text in the forms in which people, editors and systems save it.
    fn saved(pem: &str) -> Vec<(&'static str, Vec<u8>)> {
        let indented: String = pem.lines().map(|line| format!("    {line}  \n")).collect();
        vec![
            ("as it is", pem.into()),
            ("without a last line break", pem.trim_end().into()),
            ("byte-order mark", format!("\u{feff}{pem}").into()),
            ("CRLF", pem.replace('\n', "\r\n").into()),
            ("CR", pem.replace('\n', "\r").into()),
            ("indented, as in YAML", indented.into()),
            ("escaped", pem.replace('\n', "\\n").into()),
            ("in one line", pem.replace('\n', " ").into()),
            ("in one line, without spaces", pem.replace('\n', "").into()),
            ("leading text", format!("subject=CN = \u{fc}\n{pem}").into()),
            ("UTF-16", utf16(&format!("\u{feff}{pem}"), u16::to_le_bytes)),
            (
                "big-endian UTF-16",
                utf16(&format!("\u{feff}{pem}"), u16::to_be_bytes),
            ),
        ]
    }

    #[test]
    fn files_are_read_however_they_were_saved() {
        let (made, another) = (made(), made());
        for (how, file) in saved(&made.certificate.0) {
            let read = certificates("certificate", &file);
            let read = read.unwrap_or_else(|status| panic!("{how}: {status}"));
            assert_eq!(read, [made.certificate.1.clone().into()], "{how}");
        }
        for (how, file) in saved(&made.key.0) {
            let read = private_key("private key", &file);
            let read = read.unwrap_or_else(|status| panic!("{how}: {status}"));
            assert_eq!(read.secret_der(), made.key.1, "{how}");
        }
        let both = made.key.0.clone() + &made.certificate.0;
        assert_eq!(certificates("", both.as_bytes()).unwrap().len(), 1);
        assert_eq!(
            private_key("", both.as_bytes()).unwrap().secret_der(),
            made.key.1
        );
        let chain = made.certificate.0 + &another.certificate.0;
        assert_eq!(certificates("", chain.as_bytes()).unwrap().len(), 2);
        // A key can be read even if the block after it is truncated.
        let cut = made.key.0 + "-----BEGIN CERTIFICATE-----\nMII";
        private_key("", cut.as_bytes()).unwrap();
    }

    #[test]
    fn der_and_every_form_of_key_is_read() {
        let made = made();
        let read = certificates("", &made.certificate.1).unwrap();
        assert_eq!(read, [made.certificate.1.into()]);
        let pkcs8 = private_key("", &made.key.1).unwrap();
        assert!(matches!(pkcs8, PrivateKeyDer::Pkcs8(_)));
        // PKCS#8 contains the version, the algorithm, and the key in SEC1 format.
        let (_, content, _) = element(&made.key.1).unwrap();
        let (_, _, rest) = element(content).unwrap();
        let (_, _, rest) = element(rest).unwrap();
        let (_, sec1, _) = element(rest).unwrap();
        assert!(matches!(
            private_key("", sec1).unwrap(),
            PrivateKeyDer::Sec1(_)
        ));
        let pkcs1 = der(SEQUENCE, &[&[INTEGER, 1, 0], &[INTEGER, 1, 5]]);
        assert!(matches!(
            private_key("", &pkcs1).unwrap(),
            PrivateKeyDer::Pkcs1(_)
        ));
    }

    #[test]
    fn what_is_no_certificate_is_named() {
        let made = made();
        let pkcs7 = der(SEQUENCE, &[&[OBJECT_ID, 1, 1], &[0xA0, 0]]);
        let pkcs12 = der(SEQUENCE, &[&[INTEGER, 1, 3], &[SEQUENCE, 0]]);
        let cut = &made.certificate.0[..100];
        for (file, says) in [
            (b"".to_vec(), "it is empty"),
            (b" \r\n".to_vec(), "it is empty"),
            (b"nonsense".to_vec(), "no certificate in it"),
            (made.key.0.clone().into(), "were the two files exchanged"),
            (made.key.1, "were the two files exchanged"),
            (made.request.0.into(), "certificate request"),
            (made.request.1, "certificate request"),
            (block("PKCS7", "MA=="), "pkcs7 -print_certs -in"),
            (pkcs7, "pkcs7 -print_certs -inform DER -in"),
            (pkcs12, "openssl pkcs12 -nokeys"),
            (block("TRUSTED CERTIFICATE", "MA=="), "openssl x509"),
            (block("PUBLIC KEY", "MA=="), "\"PUBLIC KEY\""),
            (block("CERTIFICATE", "!"), "certificate 1 of it cannot"),
            (cut.into(), "was it cut?"),
            (b"-----BEGIN CERTIFICATE".to_vec(), "no ----- follows"),
        ] {
            let status = certificates("certificate", &file).unwrap_err();
            assert!(status.message().starts_with("certificate: "), "{status}");
            assert!(status.message().contains(says), "{status} for {says}");
        }
    }

    #[test]
    fn what_is_no_private_key_is_named() {
        let made = made();
        let encrypted = der(SEQUENCE, &[&[SEQUENCE, 0], &[OCTET_STRING, 0]]);
        let public = der(SEQUENCE, &[&[SEQUENCE, 0], &[BIT_STRING, 0]]);
        let pkcs12 = der(SEQUENCE, &[&[INTEGER, 1, 3], &[SEQUENCE, 0]]);
        let old = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,DE10\n\nMA==";
        for (file, says) in [
            (b"".to_vec(), "it is empty"),
            (b"nonsense".to_vec(), "no private key in it"),
            (made.certificate.0.into(), "were the two files exchanged"),
            (made.certificate.1, "were the two files exchanged"),
            (made.request.0.into(), "certificate request"),
            (block(ENCRYPTED_KEY, "MA=="), "`openssl pkey -in FILE"),
            (block("RSA PRIVATE KEY", old), "`openssl pkey -in FILE"),
            (encrypted, "`openssl pkey -inform DER -in FILE"),
            (public, "\"PUBLIC KEY\""),
            (pkcs12, "openssl pkcs12 -nocerts"),
            (block("OPENSSH PRIVATE KEY", "MA=="), "ssh-keygen"),
            (block("PRIVATE KEY", "!"), "cannot be read"),
            (made.key.0[..100].into(), "was it cut?"),
        ] {
            let status = private_key("private key", &file).unwrap_err();
            assert!(status.message().starts_with("private key: "), "{status}");
            assert!(status.message().contains(says), "{status} for {says}");
        }
    }

    #[test]
    fn no_bytes_panic() {
        let made = made();
        for file in [made.certificate.1, made.key.1, made.request.1] {
            for at in 0..file.len().min(80) {
                for byte in [0, 1, 0x30, 0x7F, 0x80, 0x84, 0xFF] {
                    let mut file = file.clone();
                    file[at] = byte;
                    let _ = (certificates("", &file), private_key("", &file));
                    let _ = (certificates("", &file[..at]), private_key("", &file[..at]));
                }
            }
        }
    }
}
