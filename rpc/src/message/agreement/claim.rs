//! [`Claim`]: the statement of a client about the types in which it has encoded a call.

use bytes::Bytes;

use crate::encoding::outline::{MAX_OUTLINE_BYTES, Name, identify};

/// The types in which a request and its responses are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimed {
    /// The caller has not named its types, or the hello has shown that they are those of the server.
    Nothing,
    /// The types of the request's method, whose descriptor is known.
    Method,
    /// The same, after a server has asked for the outline.
    MethodAgain,
    /// The types of the [`Claim`] in the extensions of the request.
    Other,
}

/// A claim as it is sent.
///
/// ```text
/// | purpose: 1 | hash of the path: 4 | hash of the outline: 8 | outline: the rest |
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim(pub(crate) Bytes);

impl Claim {
    /// The claim has only an id. The client can send the call again with the outline.
    pub(super) const ID: u8 = 1;
    /// The client cannot send the call again. The outline follows, unless it is too large.
    pub(super) const IN_ADVANCE: u8 = 2;
    /// A server has asked for the outline. The outline follows, unless it is too large.
    pub(super) const AGAIN: u8 = 3;

    /// Maximum size of a claim in the head of a request.
    pub(crate) const MAX_BYTES: usize =
        Self::FRAMING_BYTES + 1 + size_of::<Id>() + MAX_OUTLINE_BYTES;
    /// Size of the key and the length before a claim.
    pub(crate) const FRAMING_BYTES: usize = 4;

    /// Returns the claim that a peer has sent. The outline of a claim that is too large is left out.
    pub(crate) fn received(bytes: &[u8]) -> Self {
        let is_too_large = bytes.len() + Self::FRAMING_BYTES > Self::MAX_BYTES;
        let kept = if is_too_large {
            &bytes[..=size_of::<Id>()]
        } else {
            bytes
        };
        Self(Bytes::copy_from_slice(kept))
    }

    pub(super) fn new(purpose: u8, id: &Id, outline: &[u8]) -> Self {
        // Clones of static bytes count no references. Each method has only a few claims.
        Self(Bytes::from_static(
            [&[purpose][..], id, outline].concat().leak(),
        ))
    }

    /// Returns the purpose, the id and the outline.
    pub(super) fn parts(&self) -> Option<(u8, &Id, &[u8])> {
        let (purpose, rest) = self.0.split_first()?;
        let (id, outline) = rest.split_first_chunk()?;
        Some((*purpose, id, outline))
    }

    /// Returns whether a server has asked for the outline.
    #[cfg(feature = "grpc")]
    pub(crate) fn is_asked(&self) -> bool {
        self.0.first() == Some(&Self::AGAIN)
    }

    /// Returns the claim, but without an outline above `max_bytes`. A small outline always stays.
    #[cfg(feature = "grpc")]
    pub(crate) fn within(&self, max_bytes: usize) -> &[u8] {
        let max_bytes = max_bytes.max(crate::encoding::outline::NAMED_BYTES);
        match self.parts() {
            Some((_, id, outline)) if outline.len() > max_bytes => &self.0[..=id.len()],
            _ => &self.0,
        }
    }
}

/// Identifies a method with its types.
pub(super) type Id = [u8; 12];

/// Returns the id of a method whose outline has this structure.
pub(super) fn id_of(path: &str, structure: &[u8]) -> Id {
    let mut id = Id::default();
    id[..4].copy_from_slice(&Name::of(path).0);
    id[4..].copy_from_slice(&identify(structure));
    id
}
