//! [`Verdicts`]: the results of a server's comparisons with the outlines of its clients.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use super::{
    claim::{Claim, Id},
    declared::Declared,
};
use crate::{
    encoding::outline::{MAX_OUTLINE_BYTES, Outline, Surplus, compare, identify},
    platform::lock,
};

/// The decision about a call.
#[derive(Clone, Debug)]
pub(crate) enum Verdict {
    /// Each value arrives as it was sent, or fails its call.
    Agrees,
    /// The same, if a request leaves the fields unset that only the client has.
    Extends(Arc<Surplus>),
    /// A value could be misread, for this reason.
    Conflicts(Arc<str>),
    /// The server needs the outline.
    Unknown,
}

/// The latest verdicts of one server, by the ids of the client's and the server's outlines. Each has the size of the outline that it keeps.
#[derive(Debug, Default)]
pub(crate) struct Verdicts(Mutex<VecDeque<([Id; 2], Verdict, usize)>>);

impl Verdicts {
    /// Compares the claim of a client with the types of the server's method.
    pub(crate) fn judge(&self, claim: &Claim, own: &Declared) -> Verdict {
        // The claim may have a later format, or belong to another method: a proxy may have changed the
        // path, or a handler of another framework may have passed its metadata on.
        let Some((purpose @ Claim::ID..=Claim::AGAIN, id, outline)) = claim.parts() else {
            return Verdict::Agrees;
        };
        if *id == own.id || id[..4] != own.id[..4] {
            return Verdict::Agrees;
        }
        if let Some((_, verdict, _)) = lock(&self.0).iter().find(|it| it.0 == [*id, own.id]) {
            return verdict.clone();
        }
        if purpose == Claim::ID {
            return Verdict::Unknown;
        }
        if outline.is_empty() {
            return Verdict::Conflicts(too_large().into());
        }
        // The id is checked, so that no client can cause a verdict about the outline of another.
        let decoded = Outline::decode(outline);
        let Some((client, _)) = decoded.filter(|it| identify(&outline[..it.1]) == id[4..]) else {
            return Verdict::Conflicts(MALFORMED.into());
        };
        let found = compare(&client, &own.outline);
        let (verdict, kept_bytes) = match found.conflict {
            Some(reason) => (Verdict::Conflicts(reason.into()), 0),
            None if found.has_surplus => (Verdict::Extends(Surplus(client).into()), outline.len()),
            None => (Verdict::Agrees, 0),
        };
        if !found.is_particular {
            let (mut latest, mut total_bytes) = (lock(&self.0), 0);
            latest.truncate(MAX_VERDICTS - 1);
            latest.push_front(([*id, own.id], verdict.clone(), kept_bytes));
            latest.retain(|it| {
                total_bytes += it.2;
                it.2 == 0 || total_bytes <= MAX_KEPT_BYTES
            });
        }
        verdict
    }
}

/// Compares any bytes as an outline with that of a method, in both roles. Returns the conflicts.
#[cfg(feature = "fuzzing")]
#[must_use]
pub fn judge_outline(
    bytes: &[u8],
    method: &crate::message::method::MethodDescriptor,
) -> Vec<String> {
    let (Some((outline, _)), Some(own)) = (Outline::decode(bytes), Declared::of(method)) else {
        return Vec::new();
    };
    let again =
        Outline::decode(&outline.encode().bytes).expect("an encoded outline can be decoded");
    assert_eq!(again.0.types, outline.types);
    let both = [
        compare(&outline, &own.outline).conflict,
        compare(&own.outline, &outline).conflict,
    ];
    // The bytes also serve as a request.
    let _ = Surplus(outline).find(&own.outline, bytes);
    both.into_iter().flatten().collect()
}

/// Returns the outline that a client of this method sends.
#[cfg(feature = "fuzzing")]
#[must_use]
pub fn outline_of(method: &crate::message::method::MethodDescriptor) -> Vec<u8> {
    Declared::of(method).map_or_else(Vec::new, |it| it.outline.encode().bytes)
}

fn too_large() -> String {
    format!(
        "the client's schema of this method is too large for a comparison (`MAX_OUTLINE_BYTES` is \
         {MAX_OUTLINE_BYTES} bytes; over gRPC about 11000, or 5000 for a request stream or a one-way call); \
         run the same version on both sides, or split the method's types"
    )
}

const MALFORMED: &str = "the server cannot read the client's schema; upgrade the older of the two";

/// Number of verdicts that the server of one service remembers. A forgotten verdict costs a client one round trip.
const MAX_VERDICTS: usize = 256;

/// Total size of the encoded outlines that these verdicts keep.
const MAX_KEPT_BYTES: usize = 256 << 10;
