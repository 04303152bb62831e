//! Validation and conversion of requested names, hashes, keys, addresses and image headers. Error messages do not
//! repeat invalid values, because a value can be very long.

use std::net::SocketAddr;

use blixard_rpc::{Result, Status};
use data_encoding::HEXLOWER;
use iroh::{EndpointAddr, EndpointId, RelayUrl, TransportAddr};

use super::messages::{ImageFormat, Provider};
use crate::disk;

/// Maximum size of an image in bytes.
pub(crate) const MAX_IMAGE_BYTES: u64 = 16 << 40;
/// Maximum length of an image name in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 63;
/// Maximum number of readers of an image.
pub(crate) const MAX_READERS: usize = 64;
/// Maximum number of providers in a call.
pub(crate) const MAX_PROVIDERS: usize = 32;
/// Maximum number of addresses of a provider.
pub(crate) const MAX_ADDRESSES: usize = 16;
/// Maximum length of a relay URL in bytes.
pub(crate) const MAX_RELAY_BYTES: usize = 256;

/// 32 bytes: a BLAKE3 hash or a public key.
pub(super) type Word = [u8; 32];

pub(super) fn name(name: &str) -> Result<()> {
    let inner =
        |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(byte);
    let bytes = name.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    if bytes.len() <= MAX_NAME_BYTES
        && bytes.iter().all(inner)
        && ends
            .iter()
            .all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
    {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the name of an image is 1 to {MAX_NAME_BYTES} characters of a-z, 0-9, ., _ and -, and starts and ends with a letter or digit"
    )))
}

pub(super) fn hash(text: &str) -> Result<Word> {
    word(text).ok_or_else(|| {
        Status::invalid_argument("the hash of an image must have 64 digits of 0-9 and a-f (BLAKE3)")
    })
}

pub(super) fn key(text: &str) -> Result<Word> {
    word(text).ok_or_else(|| {
        Status::invalid_argument("the key of a node must have 64 digits of 0-9 and a-f")
    })
}

pub(super) fn format(format: ImageFormat) -> Result<()> {
    match format {
        ImageFormat::Raw | ImageFormat::Qcow2 => Ok(()),
        ImageFormat::Unspecified => Err(Status::invalid_argument(
            "the format of the image must be set: raw or qcow2",
        )),
        ImageFormat::Other(number) => Err(Status::invalid_argument(format!(
            "this node knows no format {number}: it may be older than you"
        ))),
    }
}

/// Checks whether an image with this header and size can be a disk of this format. Returns the reason if it cannot.
pub(super) fn header(
    header: &[u8],
    size_bytes: u64,
    format: ImageFormat,
) -> Result<(), &'static str> {
    if size_bytes == 0 {
        return Err("is empty: a disk has content");
    }
    if size_bytes > MAX_IMAGE_BYTES {
        return Err("is longer than the maximum of 16 TiB");
    }
    match format {
        ImageFormat::Qcow2 => disk::header_of_qcow2(header).map(drop),
        _ => disk::header_of_raw(header),
    }
}

/// Checks the readers, sorts them and removes duplicates, so that lists can be compared.
pub(super) fn readers(mut readers: Vec<String>) -> Result<Vec<String>> {
    if readers.len() > MAX_READERS {
        return Err(Status::invalid_argument(format!(
            "an image can have at most {MAX_READERS} readers, not {}: use the roles of nodes instead",
            readers.len()
        )));
    }
    for reader in &readers {
        key(reader)?;
    }
    readers.sort();
    readers.dedup();
    Ok(readers)
}

pub(super) fn providers(providers: Vec<Provider>) -> Result<Vec<EndpointAddr>> {
    if providers.len() > MAX_PROVIDERS {
        return Err(Status::invalid_argument(format!(
            "a call can name at most {MAX_PROVIDERS} providers, not {}: the node also asks providers for others",
            providers.len()
        )));
    }
    providers.iter().map(address).collect()
}

/// Converts a provider from a message to an endpoint address.
pub(super) fn address(provider: &Provider) -> Result<EndpointAddr> {
    let id = EndpointId::from_bytes(&key(&provider.key)?).map_err(|_| {
        Status::invalid_argument("the key of a provider is not a valid Ed25519 public key")
    })?;
    if provider.addresses.len() > MAX_ADDRESSES {
        return Err(Status::invalid_argument(format!(
            "a provider can have at most {MAX_ADDRESSES} addresses"
        )));
    }
    let mut address = EndpointAddr::new(id);
    for text in &provider.addresses {
        match text.parse::<SocketAddr>() {
            Ok(ip) if ip.port() > 0 && !ip.ip().is_unspecified() => {
                address = address.with_ip_addr(ip);
            }
            _ => {
                return Err(Status::invalid_argument(
                    "an address of a provider must be an IP address and a port, such as 192.0.2.1:4433",
                ));
            }
        }
    }
    if !provider.relay.is_empty() {
        address = address.with_relay_url(relay(&provider.relay)?);
    }
    Ok(address)
}

pub(super) fn relay(url: &str) -> Result<RelayUrl> {
    let url = Some(url).filter(|url| url.len() <= MAX_RELAY_BYTES);
    url.and_then(|url| url.parse().ok()).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the relay of a provider must be a URL of at most {MAX_RELAY_BYTES} bytes, such as https://relay.example.org"
        ))
    })
}

/// Converts an endpoint address to a provider, which other nodes can fetch from.
pub(super) fn provider(address: &EndpointAddr) -> Provider {
    let mut provider = Provider {
        key: hex(address.id.as_bytes()),
        ..Provider::default()
    };
    for place in &address.addrs {
        match place {
            TransportAddr::Ip(ip) if provider.addresses.len() < MAX_ADDRESSES => {
                provider.addresses.push(ip.to_string());
            }
            TransportAddr::Relay(relay) if relay.as_str().len() <= MAX_RELAY_BYTES => {
                provider.relay = relay.to_string();
            }
            _ => {}
        }
    }
    provider
}

pub(super) fn hex(word: &Word) -> String {
    HEXLOWER.encode(word)
}

fn word(text: &str) -> Option<Word> {
    let digits = (text.len() == 64).then_some(text.as_bytes())?;
    HEXLOWER.decode(digits).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_no_paths() {
        for good in ["a", "7", "debian-12.img", "a..b", "a_b", &"x".repeat(63)] {
            name(good).unwrap();
        }
        let long = "x".repeat(64);
        let longer = "x".repeat(1 << 20);
        for bad in [
            "", ".", "..", "../a", "a/b", "a\0b", "A", "-a", "a-", ".a", "a.", "ä", "a b", &long,
            &longer,
        ] {
            let status = name(bad).unwrap_err();
            assert!(status.message().len() < 200, "{status}");
        }
    }

    #[test]
    fn hashes_and_keys_are_64_digits() {
        let text = hex(&[0xa7; 32]);
        assert_eq!(text, "a7".repeat(32));
        assert_eq!(hash(&text).unwrap(), [0xa7; 32]);
        for bad in [
            "",
            &text[1..],
            &format!("{text}0"),
            &text.to_uppercase(),
            &text.replace('a', "g"),
            &"ä".repeat(32),
            &"0".repeat(1 << 20),
        ] {
            assert!(hash(bad).is_err());
            assert!(key(bad).is_err());
        }
    }

    #[test]
    fn a_provider_survives_the_conversion_to_an_address_and_back() {
        let key = iroh::SecretKey::from_bytes(&[7; 32]).public();
        let said = Provider {
            key: hex(key.as_bytes()),
            addresses: vec!["192.0.2.1:7".into(), "[2001:db8::1]:8".into()],
            relay: "https://relay.example.org/".into(),
        };
        assert_eq!(provider(&address(&said).unwrap()), said);
        for (addresses, relay) in [
            (vec!["localhost:1"], ""),
            (vec!["1.2.3.4:0"], ""),
            (vec!["0.0.0.0:5"], ""),
            (vec!["1.2.3.4:5"; 17], ""),
            (vec![], "no url"),
            (vec![], &*"x".repeat(257)),
        ] {
            let bad = Provider {
                addresses: addresses.into_iter().map(Into::into).collect(),
                relay: relay.into(),
                ..said.clone()
            };
            assert!(address(&bad).is_err(), "{bad:?}");
        }
    }
}
