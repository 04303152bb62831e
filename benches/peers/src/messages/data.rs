//! Payloads for all stacks.

use std::{sync::OnceLock, time::Duration};

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};

/// Payload of a small call in each direction, and of an item in a stream, in bytes.
pub(crate) const SMALL_BYTES: usize = 64;
/// Payload of an item in a long transfer, in bytes.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// Payload of a large call in one direction, in bytes.
pub(crate) const LARGE_BYTES: usize = 1024 * 1024;
/// Payload of a huge call in one direction: the message limit of blixard-rpc (10 MiB) minus room for the envelope.
pub(crate) const HUGE_BYTES: usize = 10 * 1024 * 1024 - 1024;

/// Returns a payload of this size without allocating.
pub(crate) fn payload(bytes: usize) -> Bytes {
    all().slice(..bytes.min(HUGE_BYTES))
}

/// Returns the bytes with which each payload begins.
pub(crate) fn all() -> &'static Bytes {
    static ALL: OnceLock<Bytes> = OnceLock::new();
    ALL.get_or_init(|| Bytes::from(vec![7; HUGE_BYTES]))
}

/// Returns a payload of the size that a client has requested.
pub(crate) fn requested(bytes: u64) -> Bytes {
    payload(usize::try_from(bytes).unwrap_or(HUGE_BYTES))
}

/// Returns an item of a stream.
pub(crate) fn item() -> Bytes {
    payload(SMALL_BYTES)
}

/// Uses this much processor time, and returns its argument.
pub(crate) fn compute(micros: u64) -> u64 {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let end = used() + Duration::from_micros(micros);
    while used() < end {}
    micros
}
