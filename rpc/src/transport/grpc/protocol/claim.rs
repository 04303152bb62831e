//! The header in which a client claims the types of its call.

use base64::Engine as _;
use http::{HeaderMap, HeaderValue};

use super::headers::{BASE64, SCHEMA};
use crate::{
    call::Request,
    message::{
        MethodDescriptor,
        agreement::{Claim, Claimed, Declared},
    },
};

/// Appends the claim of a request.
#[inline]
pub(crate) fn write(request: &Request, block: &mut HeaderMap) {
    let usual = request
        .method
        .descriptor()
        .filter(|_| request.claimed == Claimed::Method);
    match usual.and_then(usual_header) {
        Some(value) => drop(block.insert(SCHEMA, value.clone())),
        None => write_other(request, block),
    }
}

/// Returns the claim in a header block, whose first value is known. Claims of the server's own types are not decoded.
#[inline]
pub(crate) fn read(
    block: &HeaderMap,
    first: Option<&HeaderValue>,
    method: Option<&MethodDescriptor>,
) -> (Claimed, Option<Claim>) {
    match first {
        None => (Claimed::Nothing, None),
        Some(value) if method.and_then(usual_header) == Some(value) => (Claimed::Method, None),
        Some(_) => (Claimed::Nothing, read_other(block)),
    }
}

/// Returns the header of a method's first attempts, if it is small enough for each server.
fn usual_header(method: &MethodDescriptor) -> Option<&'static HeaderValue> {
    let declared = Declared::of(method)?;
    let header = declared.header.get_or_init(|| {
        let claim = declared.claim(Claimed::Method);
        let is_small = claim.within(0).len() == claim.0.len();
        is_small.then(|| HeaderValue::from_static(BASE64.encode(&claim.0).leak()))
    });
    header.as_ref()
}

fn write_other(request: &Request, block: &mut HeaderMap) {
    let Some(claim) = request.claim() else {
        return;
    };
    let max_bytes = if claim.is_asked() {
        MAX_ASKED_BYTES
    } else {
        MAX_UNASKED_BYTES
    };
    // Metadata may grow by a third in base64.
    let room_bytes = max_bytes.saturating_sub(request.metadata.size_bytes() / 3 * 4);
    for part in claim.within(room_bytes / 4 * 3).chunks(PART_BYTES) {
        let value = HeaderValue::try_from(BASE64.encode(part));
        block.append(SCHEMA, value.expect("base64 is valid in a header"));
    }
}

/// The limit for the size of the header block applies before this function allocates.
fn read_other(block: &HeaderMap) -> Option<Claim> {
    let mut bytes = Vec::new();
    // Proxies may join the values.
    let values = block.get_all(SCHEMA).into_iter();
    for part in values.flat_map(|it| it.as_bytes().split(|byte| *byte == b',')) {
        BASE64.decode_vec(part.trim_ascii(), &mut bytes).ok()?;
    }
    Some(Claim::received(&bytes))
}

/// Maximum size of the metadata together with an outline that no server has asked for. Servers in
/// several languages accept only 8 KiB of headers by default.
const MAX_UNASKED_BYTES: usize = 7 << 10;

/// The same for an outline that a server has asked for. Our servers accept at least 16 KiB of headers.
const MAX_ASKED_BYTES: usize = 15 << 10;

/// Number of bytes of a claim in one header. nginx accepts 8 KiB in a header, and four such headers.
const PART_BYTES: usize = 5400;
