//! Formats of the values that members store in files and send to each other, in postcard.
//!
//! openraft guarantees no stable encoding of its types, so they are converted to the types of this folder. Their encodings must never change,
//! because files and members of earlier releases use them. The tests pin the bytes of each type. Decoders ignore bytes that follow a value, so
//! a later release can append fields. The exception is a value of the application, which must be read completely.

pub(super) mod engine;
pub(super) mod entry;
mod message;
mod part;
pub(super) mod postcard;
mod value;

#[cfg(test)]
mod tests;

pub(super) use message::{Decode, Encode};
pub(super) use part::Part;

/// Encodes an entry with a membership.
pub(super) fn encode_membership(
    log_id: engine::LogId,
    members: engine::Membership,
) -> postcard::Result<Vec<u8>> {
    // The type of the commands does not matter, because the entry contains none.
    let payload = super::conversions::Payload::<String>::Membership(members);
    postcard::to_vec(&value::Entry::from(&engine::Entry { log_id, payload }))
}
