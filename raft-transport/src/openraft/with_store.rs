//! [`WithStore`]: a message of the engine that is followed by the id of a data folder, and by [`Notes`].

use blixard_rpc::{Message as _, codec::Codec, message};
use bytes::{Bytes, BytesMut};

use super::{
    format::{
        Decode, Encode,
        postcard::{Error, Result},
    },
    store_id::StoreId,
};

/// Message of the engine, followed by the id of a data folder if it is known.
///
/// A request names the folder that the sender expects at the receiver. A response names the folder of the member that responds.
///
/// ```text
/// | message, in postcard | marker (8 bytes) | id (16 bytes) |
/// ```
///
/// postcard ignores bytes after the message, so a reader accepts both forms. The id is read from the position where the message
/// ends, and not from the end of the payload, which could be the value of a client.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WithStore<T> {
    pub(super) message: T,
    pub(super) store: Option<StoreId>,
}

impl<T: Encode> Encode for WithStore<T> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        let mut bytes = self.message.to_bytes()?;
        put_store(self.store, &mut bytes);
        Ok(bytes)
    }
}

impl<T: Decode> Decode for WithStore<T> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (message, rest) = T::take_from(bytes)?;
        // Without an id, the payload ends here. Other bytes belong to a later release.
        let store = rest.strip_prefix(&MARKER).and_then(<[u8]>::first_chunk);
        let store = store.copied().map(StoreId::from);
        Ok((Self { message, store }, rest))
    }
}

/// Response to a candidate, which states whether the folder of the voter is a copy that may be outdated.
///
/// ```text
/// | message, in postcard | marker (8 bytes) | id (16 bytes) | 1, only for a copy |
/// ```
pub(super) struct Ballot<T> {
    pub(super) answer: WithStore<T>,
    pub(super) is_in_doubt: bool,
}

impl<T: Encode> Encode for Ballot<T> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        let mut bytes = self.answer.to_bytes()?;
        bytes.extend(self.is_in_doubt.then_some(IN_DOUBT));
        Ok(bytes)
    }
}

impl<T: Decode> Decode for Ballot<T> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        // The rest still begins with the marker.
        let (answer, rest) = WithStore::take_from(bytes)?;
        let flag = answer
            .store
            .and_then(|id| rest.get(MARKER.len() + id.as_bytes().len()));
        let is_in_doubt = flag == Some(&IN_DOUBT);
        Ok((
            Self {
                answer,
                is_in_doubt,
            },
            rest,
        ))
    }
}

/// What members tell each other beside the messages of the engine.
#[message]
#[derive(Clone, Debug, Default)]
pub(super) struct Notes {
    /// In a heartbeat: milliseconds since a majority has last answered the leader.
    pub(super) majority_age_ms: Option<u64>,
    /// In an inquiry: asks for `roster`.
    pub(super) wants_roster: bool,
    /// In the response: the members that the sender knows.
    pub(super) roster: Bytes,
    /// The program of the sender. Each heartbeat and each response states it.
    pub(super) program: u64,
    /// Hash of the sender's table of the programs of all members.
    pub(super) readers_hash: u64,
    /// That table, if the receiver may have another one.
    pub(super) readers: Bytes,
}

/// A [`WithStore`] or a [`Ballot`] without values of the application, followed by notes.
///
/// ```text
/// | message with its id | marker (4 bytes) | notes, in protobuf |
/// ```
pub(super) struct Noted<T>(pub(super) T, pub(super) Option<Notes>);

impl<T: Encode> Encode for Noted<T> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        let mut bytes = self.0.to_bytes()?;
        if let Some(notes) = &self.1 {
            let mut encoded = BytesMut::new();
            notes
                .encode(Codec::Protobuf, &mut encoded)
                .map_err(|_| Error("the notes cannot be encoded"))?;
            bytes.extend(NOTES);
            bytes.extend_from_slice(&encoded);
        }
        Ok(bytes)
    }
}

impl<T: Decode> Decode for Noted<T> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (message, rest) = T::take_from(bytes)?;
        let rest = after_store(rest);
        let notes = rest
            .strip_prefix(&[IN_DOUBT])
            .unwrap_or(rest)
            .strip_prefix(&NOTES);
        let notes = notes.map(|it| Notes::decode(Codec::Protobuf, Bytes::copy_from_slice(it)));
        Ok((
            Self(
                message,
                notes
                    .transpose()
                    .map_err(|_| Error("the notes are not valid"))?,
            ),
            &[],
        ))
    }
}

fn put_store(store: Option<StoreId>, out: &mut Vec<u8>) {
    if let Some(store) = store {
        out.extend(MARKER);
        out.extend(store.as_bytes());
    }
}

/// Skips the id of a data folder, if `rest` begins with one.
pub(super) fn after_store(rest: &[u8]) -> &[u8] {
    rest.strip_prefix(&MARKER)
        .and_then(|it| it.get(size_of::<StoreId>()..))
        .unwrap_or(rest)
}

const NOTES: [u8; 4] = *b"\0nb\0";
const IN_DOUBT: u8 = 1;
const MARKER: [u8; 8] = *b"\0folder\0";

#[cfg(test)]
mod tests {
    use std::fmt;

    use openraft::{
        Entry, EntryPayload, LogId, Membership, StoredMembership,
        raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse},
        type_config::alias::{SnapshotMetaOf, VoteOf},
    };

    use super::*;
    use crate::openraft::machine::Nothing;
    use crate::openraft::{
        Types,
        codec::{decode, encode},
    };

    type C = Types<Nothing>;

    const STORE: [u8; 16] = [7; 16];

    /// Checks that the message arrives with and without an id.
    fn check<T: Encode + Decode + fmt::Debug>(message: &T) {
        for store in [None, Some(StoreId::from(STORE))] {
            let sent = encode(1, &WithStore { message, store }).unwrap();
            let received: WithStore<T> = decode(&sent).unwrap();
            assert_eq!(received.store, store);
            assert_eq!(format!("{:?}", received.message), format!("{message:?}"));
        }
    }

    #[test]
    fn every_kind_of_message_arrives_with_its_id() {
        let vote = VoteOf::<C>::new(3, 2);
        let last = Some(LogId::new_term_index(3, 300));
        check(&VoteRequest::<C>::new(vote, last));
        check(&VoteRequest::<C>::new(vote, None));
        check(&VoteResponse::<C>::new(vote, last, true));
        check(&TransferLeaderRequest::<C>::new(vote, 1, last));
        let nodes = [(1, openraft::BasicNode::new("a"))]
            .into_iter()
            .collect::<std::collections::BTreeMap<_, _>>();
        let membership = Membership::new(vec![[1].into()], nodes).unwrap();
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal("word".to_owned()),
            EntryPayload::Membership(membership.clone()),
        ];
        let entries = (1..).zip(payloads).map(|(index, payload)| Entry {
            log_id: LogId::new_term_index(3, index),
            payload,
        });
        for entries in [Vec::new(), entries.collect()] {
            for leader_commit in [None, last] {
                check(&AppendEntriesRequest::<C> {
                    vote,
                    prev_log_id: last,
                    entries: entries.clone(),
                    leader_commit,
                });
            }
        }
        let meta = SnapshotMetaOf::<C> {
            last_log_id: last,
            last_membership: StoredMembership::new(last, membership),
        };
        check(&(vote, meta));
    }

    #[test]
    fn a_client_cannot_forge_an_id() {
        let value = String::from_utf8([&MARKER[..], &STORE].concat()).unwrap();
        let request = AppendEntriesRequest::<C> {
            vote: VoteOf::<C>::new_committed(3, 1),
            prev_log_id: None,
            entries: vec![Entry {
                log_id: LogId::new_term_index(3, 1),
                payload: EntryPayload::Normal(value),
            }],
            leader_commit: None,
        };
        let received: WithStore<AppendEntriesRequest<C>> =
            decode(&encode(1, &request).unwrap()).unwrap();
        assert_eq!(received.store, None);
    }
}
