//! [`Metadata`]: ordered key-value pairs that accompany the messages of a call.

use std::{borrow::Cow, fmt, mem};

use bytes::Bytes;
use smallvec::SmallVec;

/// Number of bytes that each entry adds to the size of its key and value, as HTTP/2 counts headers ([RFC 9113, section
/// 6.5.2](https://www.rfc-editor.org/rfc/rfc9113#section-6.5.2)).
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 32;

/// Keys that metadata cannot use, in addition to all keys that begin with `grpc-`. gRPC and HTTP/2 send some of these headers themselves,
/// and HTTP/2 forbids the others ([RFC 9113, section 8.2.2](https://www.rfc-editor.org/rfc/rfc9113#section-8.2.2)).
pub(crate) const RESERVED_KEYS: [&str; 10] = [
    "connection",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
    "user-agent",
];

/// An ordered multimap of metadata entries.
///
/// Keys consist of lower-case ASCII letters, digits, `_`, `-` and `.`. Values of keys that end in `-bin` are arbitrary bytes. All other
/// values are printable ASCII text. Transports reserve the keys that begin with `grpc-`, and `connection`, `content-length`,
/// `content-type`, `host`, `keep-alive`, `proxy-connection`, `te`, `transfer-encoding`, `upgrade` and `user-agent`. These are the rules
/// of [gRPC over HTTP/2](https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md), so that every transport carries metadata
/// unchanged.
///
/// `Debug` shows the keys and no values, because any value may be a secret. To print values, use [`iter`](Self::iter).
#[derive(Clone, Default)]
pub struct Metadata {
    /// Boxed to keep the field small: most calls have no entries, and each request and response is moved several times.
    entries: Option<Box<Entries>>,
}

#[derive(Clone, Default)]
struct Entries {
    list: SmallVec<Entry, 2>,
    /// Number of entries at the start of the list that a status has received from a server.
    received: usize,
}

type Entry = (Cow<'static, str>, Bytes);

impl Metadata {
    /// Creates empty metadata without allocating.
    #[must_use]
    pub const fn new() -> Self {
        Self { entries: None }
    }

    /// Sets `key` to a single text value and removes its previous values.
    ///
    /// # Errors
    /// Returns an error if the key is reserved, or if the key or the value contains a character that metadata cannot carry.
    pub fn insert(
        &mut self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<String>,
    ) -> Result<(), InvalidMetadata> {
        let key = key.into();
        check_text_key(&key)?;
        let value = check_text(value.into())?;
        self.remove(&key);
        self.entries_mut().push((key, value));
        Ok(())
    }

    /// Sets the number of previous attempts of this call, under the key of the [gRPC retry
    /// design](https://github.com/grpc/proposal/blob/master/A6-client-retries.md). Applications cannot set this key.
    pub(crate) fn set_previous_attempts(&mut self, attempts_before: u32) {
        self.set(PREVIOUS_ATTEMPTS, attempts_before.to_string().into());
    }

    /// Replaces the values of a key. The caller guarantees that key and value are valid.
    #[inline]
    pub(crate) fn set(&mut self, key: &'static str, value: Bytes) {
        self.remove(key);
        self.entries_mut().push((key.into(), value));
    }

    /// Adds a text value to `key`.
    ///
    /// # Errors
    /// Returns an error if the key is reserved, or if the key or the value contains a character that metadata cannot carry.
    pub fn append(
        &mut self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<String>,
    ) -> Result<(), InvalidMetadata> {
        let key = key.into();
        check_text_key(&key)?;
        self.entries_mut().push((key, check_text(value.into())?));
        Ok(())
    }

    /// Adds a binary value to `key`, which must end in `-bin`.
    ///
    /// # Errors
    /// Returns an error if the key is reserved, contains a character that metadata cannot carry, or does not end in `-bin`.
    pub fn append_bin(
        &mut self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<Bytes>,
    ) -> Result<(), InvalidMetadata> {
        let key = key.into();
        check_key(&key)?;
        check_not_grpc(&key)?;
        if !is_binary(&key) {
            return Err(InvalidMetadata::KeyNotBinary(key.into_owned()));
        }
        self.entries_mut().push((key, value.into()));
        Ok(())
    }

    /// Adds an entry whose key may begin with `grpc-`, such as `grpc-retry-pushback-ms`. All other rules apply. Transports and
    /// middleware use such entries, and newer peers may send further ones.
    ///
    /// `grpc-encoding` and `grpc-accept-encoding` are ignored. They describe one connection, and would make the next peer misread messages.
    ///
    /// # Errors
    /// Returns an error if the key or the value violates these rules.
    pub fn append_raw(&mut self, key: String, value: Bytes) -> Result<(), InvalidMetadata> {
        if matches!(&*key, "grpc-encoding" | "grpc-accept-encoding") {
            return Ok(());
        }
        self.append_from_wire(key, value)
    }

    /// Adds an entry like [`append_raw`](Self::append_raw), and keeps the entries that negotiate compression.
    pub(crate) fn append_from_wire(
        &mut self,
        key: String,
        value: Bytes,
    ) -> Result<(), InvalidMetadata> {
        check_key(&key)?;
        if !is_binary(&key) && !value.iter().all(|byte| (0x20..=0x7e).contains(byte)) {
            return Err(InvalidMetadata::Value);
        }
        self.entries_mut().push((key.into(), value));
        Ok(())
    }

    /// Returns the first text value of `key`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_all(key).next()
    }

    /// Returns all text values of `key`, in order.
    pub fn get_all<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> {
        self.values(key)
            .filter(move |_| !is_binary(key))
            .filter_map(|value| std::str::from_utf8(value).ok())
    }

    /// Returns the first binary value of `key`, which must end in `-bin`.
    #[must_use]
    pub fn get_bin(&self, key: &str) -> Option<&Bytes> {
        self.values(key).next().filter(|_| is_binary(key))
    }

    /// Removes all values of `key`. Returns whether there were any.
    pub fn remove(&mut self, key: &str) -> bool {
        let Some(entries) = &mut self.entries else {
            return false;
        };
        let Entries { list, received } = &mut **entries;
        let before = list.len();
        if *received > 0 {
            *received -= list[..*received]
                .iter()
                .filter(|(name, _)| name == key)
                .count();
        }
        list.retain(|(name, _)| name != key);
        list.len() != before
    }

    /// Appends all entries of `other`.
    pub fn extend(&mut self, other: Self) {
        if self.is_empty() {
            self.entries = other.entries;
            self.set_received(false);
        } else if let Some(others) = other.entries {
            self.entries_mut().extend(others.list);
        }
    }

    /// Marks all present entries as received from a server, or as the program's own.
    pub(crate) fn set_received(&mut self, is_received: bool) {
        if let Some(entries) = &mut self.entries {
            entries.received = if is_received { entries.list.len() } else { 0 };
        }
    }

    pub(crate) fn has_received(&self) -> bool {
        self.entries
            .as_ref()
            .is_some_and(|entries| entries.received > 0)
    }

    /// Removes the received entries, and keeps those that the program has added since.
    pub(crate) fn remove_received(&mut self) {
        if let Some(entries) = &mut self.entries {
            let received = mem::take(&mut entries.received);
            entries.list.drain(..received);
        }
    }

    /// Returns all text and binary entries, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.entries()
            .iter()
            .map(|(key, value)| (key.as_ref(), value))
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries().len()
    }

    /// Returns whether there are no entries.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    /// Returns the size that is compared with limits: the bytes of all keys and values, plus 32 for each entry.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.entries()
            .iter()
            .map(|(key, value)| key.len() + value.len() + ENTRY_OVERHEAD_BYTES)
            .sum()
    }

    fn values<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a Bytes> {
        self.entries()
            .iter()
            .filter(move |(name, _)| name == key)
            .map(|(_, value)| value)
    }

    fn entries(&self) -> &[Entry] {
        self.entries.as_ref().map_or(&[], |entries| &entries.list)
    }

    fn entries_mut(&mut self) -> &mut SmallVec<Entry, 2> {
        &mut self.entries.get_or_insert_default().list
    }
}

impl PartialEq for Metadata {
    fn eq(&self, other: &Self) -> bool {
        self.entries() == other.entries()
    }
}

impl Eq for Metadata {}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (key, _) in self.entries() {
            map.entry(key, &format_args!("[REDACTED]"));
        }
        map.finish()
    }
}

/// Reason why metadata cannot carry an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidMetadata {
    /// The key is empty or contains a character other than `a-z`, `0-9`, `_`, `-` and `.`.
    Key(String),
    /// The key is reserved by gRPC or HTTP/2: see [`Metadata`].
    KeyReserved(String),
    /// The key of a binary value does not end in `-bin`.
    KeyNotBinary(String),
    /// The key of a text value ends in `-bin`.
    KeyBinary(String),
    /// The text value contains a character that is not printable ASCII.
    Value,
    /// The metadata of the response was sent already, or the call has ended.
    Late,
}

impl fmt::Display for InvalidMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(
                f,
                "metadata key {key:?} is empty or has a character other than a-z, 0-9, '_', '-' and '.'"
            ),
            Self::KeyReserved(key) => write!(
                f,
                "metadata key {key:?} is reserved by gRPC or HTTP/2, whose transports set it themselves; choose another, such as \"x-{key}\""
            ),
            Self::KeyNotBinary(key) => write!(
                f,
                "metadata key {key:?} has a binary value and must end in \"-bin\""
            ),
            Self::KeyBinary(key) => write!(
                f,
                "metadata key {key:?} ends in \"-bin\": give it bytes with `append_bin`"
            ),
            Self::Late => f.write_str("the metadata of the response was sent already: set headers before the handler returns, and trailers before its stream ends"),
Self::Value => f.write_str(
                "a metadata value has a character that is not printable ASCII; use a \"-bin\" key for bytes",
            ),
        }
    }
}

impl std::error::Error for InvalidMetadata {}

/// Key of the number of previous attempts, which the server reads.
pub(crate) const PREVIOUS_ATTEMPTS: &str = "grpc-previous-rpc-attempts";

fn is_binary(key: &str) -> bool {
    key.ends_with("-bin")
}

fn check_key(key: &str) -> Result<(), InvalidMetadata> {
    let valid = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'_' | b'-' | b'.')
    };
    if key.is_empty() || !key.bytes().all(valid) {
        return Err(InvalidMetadata::Key(key.to_owned()));
    }
    if RESERVED_KEYS.contains(&key) {
        return Err(InvalidMetadata::KeyReserved(key.to_owned()));
    }
    Ok(())
}

/// Key that marks the health checks of a group.
pub(crate) const HEALTH_PROBE: &str = "blixard-health-probe";

/// Marks a status over gRPC as the refusal of the whole connection.
#[cfg(feature = "grpc")]
pub(crate) const CONNECTION_REFUSED: &str = "blixard-connection-refused";

fn check_not_grpc(key: &str) -> Result<(), InvalidMetadata> {
    if key.starts_with("grpc-") {
        return Err(InvalidMetadata::KeyReserved(key.to_owned()));
    }
    Ok(())
}

fn check_text_key(key: &str) -> Result<(), InvalidMetadata> {
    check_key(key)?;
    check_not_grpc(key)?;
    if is_binary(key) {
        return Err(InvalidMetadata::KeyBinary(key.to_owned()));
    }
    Ok(())
}

fn check_text(value: String) -> Result<Bytes, InvalidMetadata> {
    if value.bytes().all(|byte| (0x20..=0x7e).contains(&byte)) {
        Ok(value.into())
    } else {
        Err(InvalidMetadata::Value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_keep_their_order_and_repeat() {
        let mut metadata = Metadata::new();
        metadata.append("b", "1").unwrap();
        metadata.append("a", "2").unwrap();
        metadata.append("b", "3").unwrap();
        assert_eq!(metadata.get_all("b").collect::<Vec<_>>(), ["1", "3"]);
        metadata.insert("b", "4").unwrap();
        assert_eq!(metadata.get_all("b").collect::<Vec<_>>(), ["4"]);
        assert_eq!(metadata.size_bytes(), 2 * (1 + 1 + ENTRY_OVERHEAD_BYTES));
    }

    #[test]
    fn debug_shows_no_values() {
        let mut metadata = Metadata::new();
        metadata.append("x-api-key", "secret").unwrap();
        metadata.append_bin("token-bin", "secret").unwrap();
        assert_eq!(
            format!("{metadata:?}"),
            r#"{"x-api-key": [REDACTED], "token-bin": [REDACTED]}"#
        );
        assert_eq!(metadata.get("x-api-key"), Some("secret"));
    }

    #[test]
    fn entries_that_are_set_later_are_not_received() {
        let mut metadata = Metadata::new();
        for key in ["a", "b", "a", "c"] {
            metadata.append(key, "received").unwrap();
        }
        metadata.set_received(true);
        metadata.insert("a", "own").unwrap();
        metadata.append("b", "own").unwrap();
        metadata.remove_received();
        let entries = Vec::from_iter(metadata.iter().map(|(key, value)| (key, &value[..])));
        assert_eq!(entries, [("a", &b"own"[..]), ("b", b"own")]);
    }

    #[test]
    fn invalid_entries_are_rejected() {
        let mut metadata = Metadata::new();
        for key in ["", "Upper", "sp ace", "ü", "a:b"] {
            assert!(metadata.append(key, "x").is_err(), "{key}");
        }
        assert!(metadata.append("a", "line\nbreak").is_err());
        assert!(metadata.append("a-bin", "text").is_err());
        assert!(metadata.append_bin("a", vec![0]).is_err());
        metadata.append_bin("a-bin", vec![0, 255]).unwrap();
        assert_eq!(metadata.get_bin("a-bin").unwrap()[..], [0, 255]);
        assert_eq!(metadata.get("a-bin"), None);
    }

    #[test]
    fn reserved_keys_are_rejected() {
        let reserved = |key: &str| Err(InvalidMetadata::KeyReserved(key.to_owned()));
        let mut metadata = Metadata::new();
        for key in RESERVED_KEYS {
            assert_eq!(metadata.insert(key, "x"), reserved(key));
            assert_eq!(metadata.append(key, "x"), reserved(key));
            let raw = metadata.append_raw(key.to_owned(), Bytes::from_static(b"x"));
            assert_eq!(raw, reserved(key));
        }
        for key in ["grpc-timeout", "grpc-status", "grpc-anything"] {
            assert_eq!(metadata.insert(key, "x"), reserved(key));
            assert_eq!(metadata.append(key, "x"), reserved(key));
        }
        let key = "grpc-status-details-bin";
        assert_eq!(metadata.append_bin(key, vec![0]), reserved(key));
        assert!(metadata.is_empty());
        for key in ["grpc", "x-grpc-timeout", "tea", "hosts", "server"] {
            metadata.append(key, "x").unwrap();
        }
    }

    #[test]
    fn the_number_of_attempts_is_sent_and_received() {
        let mut sent = Metadata::new();
        sent.set_previous_attempts(1);
        sent.set_previous_attempts(2);
        assert_eq!(sent.len(), 1);
        let mut received = Metadata::new();
        for (key, value) in sent.iter() {
            received.append_raw(key.to_owned(), value.clone()).unwrap();
        }
        assert_eq!(received.get(PREVIOUS_ATTEMPTS), Some("2"));
    }

    #[test]
    fn copied_headers_negotiate_no_compression() {
        let mut metadata = Metadata::new();
        for key in ["grpc-encoding", "grpc-accept-encoding"] {
            metadata.append_raw(key.to_owned(), "gzip".into()).unwrap();
        }
        assert!(metadata.is_empty());
    }
}
