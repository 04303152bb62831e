//! The hello, with which the two sides introduce themselves in the first Ping of a lane and its Pong.
//!
//! ```proto
//! message Hello   { uint32 version = 1; uint32 priority = 2; uint32 max_calls = 3; repeated Service services = 4; bool draining = 5;
//!                   uint32 max_metadata_bytes = 6; string encodings = 7; bytes service_ids = 8; bytes secret = 9;
//!                   uint64 credit_bytes = 10; bool lane_streams = 11; }
//! message Service { string name = 1; bytes fingerprint = 2; }    // 16 bytes
//! ```

use std::fmt;

use bytes::BytesMut;

use super::{
    error::WireError,
    fields::{Value, next, put_bytes, put_nested, put_varint, text},
    limits::MAX_HELLO_SERVICES,
};
use crate::message::{
    Fingerprint, Priority,
    limits::{MAX_HEAD_BYTES, MAX_PATH_BYTES},
};

/// Properties of one side of a connection.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Hello {
    /// Protocol version. Both sides must have the same version.
    pub version: u32,
    /// Priority of the lane that the Ping opens. Sent by clients.
    pub priority: Priority,
    /// Maximum number of concurrent calls on the connection. Sent by servers, and by clients that
    /// offer services.
    pub max_calls: u32,
    /// Full names of the services and the fingerprints of their schemas.
    pub services: Vec<(String, Fingerprint)>,
    /// Whether the server accepts no new calls and closes the connection after the calls in flight. Sent by servers, in a later Pong.
    pub draining: bool,
    /// Limit for metadata, if it is above the default. Sent by servers.
    pub max_metadata_bytes: Option<usize>,
    /// Names of the encodings in which the server takes compressed requests, separated by commas.
    pub encodings: Vec<u8>,
    /// Ids of the services' types, in the order of `services`. Unlike a fingerprint, an id covers names and errors.
    pub service_ids: Vec<[u8; 8]>,
    /// Secret of the client's ticket.
    pub secret: Vec<u8>,
    /// Bytes of requests that may wait for their handlers. A server that announces them also answers the Pings in streams, and confirms
    /// one-way calls in ranges.
    pub credit_bytes: usize,
    /// Whether streams may begin on a lane. Sent by servers.
    pub has_lane_streams: bool,
}

impl Hello {
    const WHAT: &'static str = "hello";

    /// Adds a service if the hello has room for it. Returns whether the service was added.
    pub fn add_service(&mut self, name: &str, fingerprint: Fingerprint) -> bool {
        let size = |name: &str| name.len() + SERVICE_BYTES;
        let used: usize = self.services.iter().map(|(name, _)| size(name)).sum();
        let fits = name.len() <= MAX_PATH_BYTES
            && self.services.len() < MAX_HELLO_SERVICES
            && used + size(name) + HELLO_BYTES <= MAX_HEAD_BYTES;
        if fits {
            self.services.push((name.to_owned(), fingerprint));
        }
        fits
    }

    /// Appends the encoded hello.
    pub fn encode(&self, out: &mut BytesMut) {
        put_varint(out, 1, u64::from(self.version));
        put_varint(out, 2, u64::from(self.priority.number()));
        put_varint(out, 3, u64::from(self.max_calls));
        put_varint(out, 5, u64::from(self.draining));
        for (name, fingerprint) in &self.services {
            put_nested(out, 4, |out| {
                put_bytes(out, 1, name.as_bytes());
                put_bytes(out, 2, &fingerprint.0);
            });
        }
        let bytes = [
            (8, self.service_ids.as_flattened()),
            (7, &self.encodings),
            (9, &self.secret),
        ];
        for (number, bytes) in bytes.into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
            put_bytes(out, number, bytes);
        }
        if let Some(max) = self.max_metadata_bytes {
            put_varint(out, 6, max as u64);
        }
        if self.credit_bytes > 0 {
            put_varint(out, 10, self.credit_bytes as u64);
        }
        if self.has_lane_streams {
            put_varint(out, 11, 1);
        }
    }

    /// Decodes a hello.
    ///
    /// # Errors
    /// The hello is malformed, has too many services, or has another protocol version.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, WireError> {
        let mut hello = Self::default();
        while let Some((number, value)) = next(&mut bytes, Self::WHAT)? {
            match (number, value) {
                (1, Value::Varint(version)) => hello.version = small(version)?,
                (2, Value::Varint(priority)) => {
                    hello.priority = u8::try_from(priority)
                        .ok()
                        .and_then(Priority::from_number)
                        .ok_or(WireError::Malformed("priority"))?;
                }
                (3, Value::Varint(calls)) => hello.max_calls = small(calls)?,
                (4, Value::Bytes(service)) => {
                    if hello.services.len() == MAX_HELLO_SERVICES {
                        return Err(WireError::TooLarge {
                            bytes: bytes.len(),
                            limit_bytes: MAX_HEAD_BYTES,
                        });
                    }
                    hello.services.push(decode_service(service)?);
                }
                (5, Value::Varint(draining)) => hello.draining = draining != 0,
                (6, Value::Varint(max)) => {
                    hello.max_metadata_bytes = Some(max.try_into().unwrap_or(usize::MAX));
                }
                (7, Value::Bytes(names)) => hello.encodings = names.to_vec(),
                (8, Value::Bytes(ids)) => {
                    let ids = ids.as_chunks().0.iter().copied();
                    hello.service_ids = ids.take(MAX_HELLO_SERVICES).collect();
                }
                (9, Value::Bytes(secret)) => hello.secret = secret.to_vec(),
                (10, Value::Varint(bytes)) => {
                    hello.credit_bytes = bytes.try_into().unwrap_or(usize::MAX)
                }
                (11, Value::Varint(flag)) => hello.has_lane_streams = flag != 0,
                _ => {}
            }
        }
        if hello.version != u32::from(super::VERSION) {
            return Err(WireError::Version(
                u8::try_from(hello.version).unwrap_or(u8::MAX),
            ));
        }
        Ok(hello)
    }
}

/// Omits the secret.
impl fmt::Debug for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hello")
            .field("version", &self.version)
            .field("priority", &self.priority)
            .field("max_calls", &self.max_calls)
            .field("services", &self.services)
            .field("draining", &self.draining)
            .finish_non_exhaustive()
    }
}

/// Maximum size of a service in a hello with the id of its types, not counting its name.
const SERVICE_BYTES: usize = 32;

/// Maximum size of all fields of a hello other than the services.
const HELLO_BYTES: usize = 80;

/// Returns the number of a method: the index of the service in the hello, times 256, plus the index of the method in the service.
///
/// Returns `None` if an index is too large for a number. Calls then use the path of the method.
#[must_use]
pub(crate) fn method_number(service: usize, method: usize) -> Option<u32> {
    let method = u8::try_from(method).ok()?;
    let service = u32::try_from(service)
        .ok()
        .filter(|index| *index < 1 << 16)?;
    Some(service << 8 | u32::from(method))
}

/// Returns the indexes of the service and the method with this number.
#[must_use]
pub(crate) const fn numbered_method(number: u32) -> (usize, usize) {
    ((number >> 8) as usize, (number & 0xff) as usize)
}

fn decode_service(mut bytes: &[u8]) -> Result<(String, Fingerprint), WireError> {
    let (mut name, mut fingerprint) = ("", None);
    while let Some((number, value)) = next(&mut bytes, Hello::WHAT)? {
        match (number, value) {
            (1, Value::Bytes(value)) => name = text(value, Hello::WHAT)?,
            (2, Value::Bytes(value)) => fingerprint = value.try_into().ok().map(Fingerprint),
            _ => {}
        }
    }
    match fingerprint {
        Some(fingerprint) if !name.is_empty() => Ok((name.to_owned(), fingerprint)),
        _ => Err(WireError::Malformed("service in a hello")),
    }
}

fn small(value: u64) -> Result<u32, WireError> {
    u32::try_from(value).map_err(|_| WireError::Malformed(Hello::WHAT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_read_as_written() {
        let hello = Hello {
            version: 1,
            priority: Priority::Critical,
            max_calls: 1024,
            services: vec![("a.B".to_owned(), Fingerprint([7; 16]))],
            draining: true,
            max_metadata_bytes: Some(1 << 16),
            encodings: b"identity,zstd".to_vec(),
            service_ids: vec![[3; 8]],
            secret: vec![9; 16],
            credit_bytes: 48 << 20,
            has_lane_streams: true,
        };
        let mut out = BytesMut::new();
        hello.encode(&mut out);
        assert_eq!(Hello::decode(&out), Ok(hello));
    }

    #[test]
    fn another_version_is_refused() {
        let mut out = BytesMut::new();
        Hello {
            version: 2,
            ..Hello::default()
        }
        .encode(&mut out);
        assert_eq!(Hello::decode(&out), Err(WireError::Version(2)));
    }

    #[test]
    fn services_beyond_the_limit_are_left_out() {
        let mut hello = Hello {
            version: 1,
            priority: Priority::Critical,
            max_calls: u32::MAX,
            draining: true,
            ..Hello::default()
        };
        let name = |at: usize| format!("{}.S{at}", "x".repeat(200));
        let added = (0..2000).filter(|at| hello.add_service(&name(*at), Fingerprint([0; 16])));
        assert!((200..MAX_HELLO_SERVICES).contains(&added.count()));
        assert!(!hello.add_service(&"x".repeat(MAX_PATH_BYTES + 1), Fingerprint([0; 16])));
        let mut out = BytesMut::new();
        hello.encode(&mut out);
        assert!(out.len() <= MAX_HEAD_BYTES);
        assert_eq!(Hello::decode(&out), Ok(hello));
        let mut many = Hello::default();
        let added = (0..2000).filter(|at| many.add_service(&at.to_string(), Fingerprint([0; 16])));
        assert_eq!(added.count(), MAX_HELLO_SERVICES);
    }

    #[test]
    fn methods_are_numbered_within_their_service() {
        for (service, method) in [(0, 0), (0, 255), (511, 3), (65_535, 255)] {
            let number = method_number(service, method).unwrap();
            assert_eq!(numbered_method(number), (service, method));
        }
        assert_eq!(method_number(0, 256), None);
        assert_eq!(method_number(65_536, 0), None);
    }
}
