//! [`Token`]: the text with which a node or client joins a cluster.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use blixard_rpc::transport::iroh::{EndpointAddr, EndpointId, IrohPeer, SecretKey};

use crate::relays::Relays;

/// Join token: a secret, and the addresses and keys of some members.
///
/// The text is `blixard-` and hexadecimal digits:
///
/// | bytes | content |
/// |--:|---|
/// | 1 | format, 1 |
/// | 32 | secret Ed25519 key, with which the holder connects to a member |
/// | 32 | for each member: its public key, |
/// | 1 | the length of its IP address, 4 or 16, |
/// | 4 or 16 | its IP address, |
/// | 2 | and its port, with the most significant byte first |
/// | 4 | first bytes of the signature over everything before, by which mistyped tokens are recognized |
///
/// If the cluster has relays, a further `-` follows, and in hexadecimal digits their description in
/// JSON and the first bytes of the signature over it.
#[derive(Clone)]
pub struct Token {
    /// Secret of the token. The cluster only knows the public key that belongs to it.
    pub secret: SecretKey,
    /// Keys and iroh addresses of some members.
    pub members: Vec<(EndpointId, SocketAddr)>,
}

impl Token {
    /// Creates a token with a random secret.
    #[must_use]
    pub fn new(members: impl IntoIterator<Item = (EndpointId, SocketAddr)>) -> Self {
        Self {
            secret: SecretKey::generate(),
            members: members.into_iter().take(MAX_MEMBERS).collect(),
        }
    }

    /// Reads a token from an argument: the token itself, `@FILE`, or `-` for standard input.
    pub(crate) fn from_argument(argument: &str) -> Result<Self, String> {
        Self::with_relays_from(argument).map(|(token, _)| token)
    }

    /// Reads a token like [`from_argument`](Self::from_argument), and the relays of its cluster.
    pub(crate) fn with_relays_from(argument: &str) -> Result<(Self, Relays), String> {
        let (source, text) = match argument.strip_prefix('@') {
            _ if matches!(argument, "-" | "@-") => ("standard input", read(io::stdin())),
            Some(file) => (file, File::open(file).and_then(read)),
            None => {
                return Self::with_relays(argument)
                    .map_err(|error| error + "; for a file, write @FILE");
            }
        };
        let token = text
            .map_err(|error| error.to_string())
            .and_then(|it| Self::with_relays(&it));
        token.map_err(|error| format!("{source}: {error}"))
    }

    /// Returns the text of the token for a cluster with these relays.
    pub(crate) fn text_with(&self, relays: &Relays) -> serde_json::Result<String> {
        if relays.urls.is_empty() {
            return Ok(self.to_string());
        }
        let mut bytes = serde_json::to_vec(relays)?;
        let signature = self.secret.sign(&bytes).to_bytes();
        bytes.extend(&signature[..CHECK_BYTES]);
        Ok(format!("{self}-{}", hex(&bytes)))
    }

    fn with_relays(text: &str) -> Result<(Self, Relays), String> {
        let parsed = || {
            let mut parts = text
                .trim()
                .strip_prefix(PREFIX)?
                .splitn(2, '-')
                .map(hex::decode);
            let token = Self::parse(&parts.next()?.ok()?)?;
            let Some(relays) = parts.next().transpose().ok()? else {
                return Some((token, Relays::default()));
            };
            let (relays, check) = relays.split_last_chunk::<CHECK_BYTES>()?;
            let is_intact = token.secret.sign(relays).to_bytes().starts_with(check);
            Some((
                token,
                serde_json::from_slice(relays).ok().filter(|_| is_intact)?,
            ))
        };
        parsed().ok_or_else(|| {
            "this is not a token, or it was altered: copy the complete line that `node token` has printed".to_owned()
        })
    }

    /// Returns the members in the form that a connector needs.
    pub fn peers(&self) -> impl Iterator<Item = IrohPeer> + '_ {
        let peer = |(key, address): &(_, _)| EndpointAddr::new(*key).with_ip_addr(*address).into();
        self.members.iter().map(peer)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (content, check) = bytes.split_last_chunk::<CHECK_BYTES>()?;
        let rest = content.strip_prefix(&[FORMAT])?;
        let (secret, mut rest) = rest.split_first_chunk::<32>()?;
        let secret = SecretKey::from_bytes(secret);
        if !secret.sign(content).to_bytes().starts_with(check) {
            return None;
        }
        let mut members = Vec::new();
        while !rest.is_empty() {
            let (key, after) = rest.split_first_chunk::<32>()?;
            let (length, after) = after.split_first()?;
            let (ip, after): (IpAddr, _) = match length {
                4 => {
                    let (ip, after) = after.split_first_chunk::<4>()?;
                    ((*ip).into(), after)
                }
                16 => {
                    let (ip, after) = after.split_first_chunk::<16>()?;
                    ((*ip).into(), after)
                }
                _ => return None,
            };
            let (port, after) = after.split_first_chunk::<2>()?;
            let address = SocketAddr::new(ip, u16::from_be_bytes(*port));
            members.push((EndpointId::from_bytes(key).ok()?, address));
            rest = after;
        }
        Some(Self { secret, members })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = vec![FORMAT];
        bytes.extend(self.secret.to_bytes());
        for (key, address) in &self.members {
            bytes.extend(key.as_bytes());
            match address.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(4);
                    bytes.extend(ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(16);
                    bytes.extend(ip.octets());
                }
            }
            bytes.extend(address.port().to_be_bytes());
        }
        let signature = self.secret.sign(&bytes).to_bytes();
        bytes.extend(&signature[..CHECK_BYTES]);
        write!(f, "{PREFIX}{}", hex(&bytes))
    }
}

impl FromStr for Token {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::with_relays(text).map(|(token, _)| token)
    }
}

/// Does not contain the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("key", &self.secret.public())
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

/// Returns the bytes in hexadecimal digits.
#[must_use]
pub(crate) fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Reads a saved token. A token is ASCII and has a checksum, so byte order marks, the zeros of
/// UTF-16, quotes and line breaks can be dropped.
fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    bytes.retain(|it| it.is_ascii_alphanumeric() || *it == b'-');
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

const PREFIX: &str = "blixard-";
/// Maximum number of bytes that are read from a file with a token.
const MAX_FILE_BYTES: u64 = 1 << 20;
const FORMAT: u8 = 1;
const CHECK_BYTES: usize = 4;
/// Maximum number of members in a token. One of them must run when the token is used.
const MAX_MEMBERS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_can_be_printed_and_parsed() {
        let address = |it: &str| (SecretKey::generate().public(), it.parse().unwrap());
        let members = ["10.0.0.1:7000", "[2001:db8::1]:443"].map(address);
        let token = Token::new(members);
        let text = token.to_string();
        let parsed: Token = format!(" {text}\n").parse().unwrap();
        assert_eq!(parsed.members, members);
        assert_eq!(parsed.secret.public(), token.secret.public());
        assert!(!format!("{token:?}").contains(&text[10..74]));
        // Every altered digit and every missing end is recognized.
        for at in 0..text.len() {
            let mut altered = text.clone().into_bytes();
            altered[at] = if altered[at] == b'0' { b'1' } else { b'0' };
            String::from_utf8(altered)
                .unwrap()
                .parse::<Token>()
                .unwrap_err();
            text[..at].parse::<Token>().unwrap_err();
        }
    }
}
