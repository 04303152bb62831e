//! The question whether a member can read some values, and its answer. Both are the payloads of the method `Check`, in protobuf.

use std::collections::BTreeMap;

use blixard_rpc::{Message, Result, codec::Codec, internal::read_stored, message};
use bytes::{Bytes, BytesMut};
use openraft::RaftTypeConfig;

use super::registry::Readers;
use crate::{MemberId, openraft::with_store::Notes};

/// The type of the values in a question.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Command,
    /// The application's description of a member.
    Node,
}

#[message]
pub(super) struct Question {
    /// The values, as the log would store them.
    pub(super) values: Vec<Bytes>,
    pub(super) are_nodes: bool,
    pub(super) notes: Option<Notes>,
}

#[message]
pub(super) struct Answer {
    /// The position of each value that the member cannot read, and the cause.
    pub(super) refusals: BTreeMap<u64, String>,
    pub(super) notes: Option<Notes>,
}

/// Answers a question by reading its values. The engine takes no part, so a member answers also while it is behind.
pub(crate) fn answer<C: RaftTypeConfig>(
    readers: &Readers,
    from: MemberId,
    question: Bytes,
) -> Result<Bytes> {
    let question = Question::decode(Codec::Protobuf, question)?;
    if let Some(notes) = &question.notes {
        readers.hear(from, notes, false);
    }
    let refusal = |(at, value): (u64, &Bytes)| {
        let mut cause = if question.are_nodes {
            read_stored::<C::Node>(value).err()?
        } else {
            read_stored::<C::D>(value).err()?
        };
        if let Some((end, _)) = cause.char_indices().nth(MAX_CAUSE_CHARS) {
            cause.truncate(end);
        }
        Some((at, cause))
    };
    encode(&Answer {
        refusals: (0..).zip(&question.values).filter_map(refusal).collect(),
        notes: Some(readers.notes_for(from)),
    })
}

pub(super) fn encode(message: &impl Message) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    message.encode(Codec::Protobuf, &mut bytes)?;
    Ok(bytes.freeze())
}

/// Maximum length of a cause, which can quote the value.
const MAX_CAUSE_CHARS: usize = 400;
