//! [`Described`]: the claims of a method whose types a tool has read from descriptors.

use data_encoding::HEXLOWER;

use super::{
    claim::{Claim, Id, id_of},
    declared::Declared,
};
use crate::{
    encoding::outline::{Encoded, NAMED_BYTES, Outline},
    message::status::Status,
};

#[derive(Debug)]
pub(crate) struct Described {
    id: Id,
    outline: Vec<u8>,
}

impl Described {
    pub(crate) fn new(path: &str, outline: &Outline) -> Self {
        let Encoded {
            bytes,
            structure_bytes,
        } = outline.encode();
        Self {
            id: id_of(path, &bytes[..structure_bytes]),
            outline: bytes,
        }
    }

    /// Returns whether each transport has room for the outline, whatever the metadata of the call.
    pub(crate) const fn is_small(&self) -> bool {
        self.outline.len() <= NAMED_BYTES
    }

    pub(crate) fn without_outline(&self) -> Claim {
        self.claim(Claim::ID, &[])
    }

    pub(crate) fn in_advance(&self) -> Claim {
        self.claim(Claim::IN_ADVANCE, &self.outline)
    }

    /// Returns the claim that a status asks for, if it does.
    pub(crate) fn answer(&self, status: &Status) -> Option<Claim> {
        let is_asked = Declared::wanted(status)? == HEXLOWER.encode(&self.id);
        is_asked.then(|| self.claim(Claim::AGAIN, &self.outline))
    }

    fn claim(&self, purpose: u8, outline: &[u8]) -> Claim {
        Claim([&[purpose][..], &self.id, outline].concat().into())
    }
}
