//! Pins the bytes of each type. Files and members of released versions depend on them: never change an expected text.

use std::collections::BTreeMap;

use openraft::{
    BasicNode, EntryPayload, Membership, raft,
    type_config::alias::{EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, VoteOf},
    vote::RaftLeaderId as _,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Decode, Encode, Part, engine, part::EntryPart};
use crate::openraft::machine::Nothing;
use crate::openraft::{
    Types,
    conversions::{HeartbeatResponse, Payload, set_transfer},
};

type C = Types<Nothing>;

fn vote() -> VoteOf<C> {
    engine::Vote::new_committed(5, 3)
}

fn log_id() -> LogIdOf<C> {
    engine::LogId::new(engine::Committed::new(4), 300)
}

fn members() -> engine::Membership {
    let nodes = [(1, "a:1"), (2, "b:2?store=00"), (3, "c")];
    let nodes: BTreeMap<_, _> = nodes
        .map(|(id, address)| (id, BasicNode::new(address)))
        .into();
    engine::Membership::new(vec![[1, 2].into(), [2].into()], nodes).unwrap()
}

fn entry(payload: Payload<String>) -> EntryOf<C> {
    let log_id = log_id();
    engine::Entry { log_id, payload }
}

fn meta() -> SnapshotMetaOf<C> {
    engine::SnapshotMeta {
        last_log_id: Some(log_id()),
        last_membership: engine::StoredMembership::new(Some(log_id()), members()),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn check_part<T: std::any::Any + Serialize + DeserializeOwned>(value: &T, expected: &str) {
    let bytes = postcard::to_vec(&Part(value)).unwrap();
    assert_eq!(hex(&bytes), expected);
    let decoded: Part<T> = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(postcard::to_vec(&Part(&decoded.0)).unwrap(), bytes);
}

fn check<T: Encode + Decode>(value: &T, expected: &str) {
    let mut bytes = value.to_bytes().unwrap();
    assert_eq!(hex(&bytes), expected);
    // Later releases may append fields.
    bytes.extend([7; 20]);
    let decoded = T::from_bytes(&bytes).unwrap();
    assert_eq!(hex(&decoded.to_bytes().unwrap()), expected);
}

/// Encoding of [`members`].
const MEMBERS: &str = "020201020102030103613a31020c623a323f73746f72653d3030030163";

#[test]
fn stored_values_keep_their_bytes() {
    check_part(&vote(), "05010301");
    check_part(&log_id(), "04ac02");
    check_part(&Some(log_id()), "0104ac02");
    let members_at = format!("0104ac02{MEMBERS}");
    check_part(&meta().last_membership, &members_at);
    check_part(&meta(), &format!("0104ac02{members_at}00"));
    for (payload, expected) in [
        (EntryPayload::Blank, "04ac0200".to_owned()),
        (
            EntryPayload::Normal("put".to_owned()),
            "04ac020103707574".to_owned(),
        ),
        (
            EntryPayload::Membership(members()),
            format!("04ac0202{MEMBERS}"),
        ),
    ] {
        let entry = entry(payload);
        let bytes = postcard::to_vec(&EntryPart::<C, _>::new(&entry)).unwrap();
        assert_eq!(hex(&bytes), expected);
        let decoded: EntryPart<C, EntryOf<C>> = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(decoded.0, entry);
    }
}

#[test]
fn messages_keep_their_bytes() {
    let mut request = raft::VoteRequest::<C>::new(vote(), Some(log_id()));
    set_transfer(&mut request);
    check(&request, "050103010104ac0201");
    let response = raft::VoteResponse::<C>::new(vote(), None, true);
    check(&response, "050103010100");
    let append = raft::AppendEntriesRequest::<C> {
        vote: vote(),
        prev_log_id: None,
        entries: vec![
            entry(EntryPayload::Blank),
            entry(EntryPayload::Normal("put".to_owned())),
        ],
        leader_commit: Some(log_id()),
    };
    check(&append, "05010301000204ac020004ac0201037075740104ac02");
    let last = Some(log_id());
    for (response, expected) in [
        (HeartbeatResponse::Success, "00"),
        (HeartbeatResponse::PartialSuccess(last), "010104ac02"),
        (HeartbeatResponse::Conflict, "02"),
        (HeartbeatResponse::HigherVote(vote()), "0305010301"),
    ] {
        check::<HeartbeatResponse<C>>(&response, expected);
    }
    for (response, expected) in [
        (Ok(last), "000104ac02"),
        (
            Err(raft::StreamAppendError::Conflict(log_id())),
            "010004ac02",
        ),
        (
            Err(raft::StreamAppendError::HigherVote(vote())),
            "010105010301",
        ),
    ] {
        check::<raft::StreamAppendResult<C>>(&response, expected);
    }
    let request = raft::TransferLeaderRequest::<C>::new(vote(), 2, last);
    check(&request, "05010301020104ac02");
    let changed = raft::TransferLeaderError::VoteChanged {
        expected: vote(),
        actual: engine::Vote::new(6, 1),
    };
    let not_flushed = raft::TransferLeaderError::LogNotFlushed {
        expected: last,
        actual: None,
    };
    for (response, expected) in [
        (Ok(()), "00"),
        (Err(changed), "01000501030106010100"),
        (Err(not_flushed), "01010104ac0200"),
    ] {
        check::<raft::TransferLeaderResponse<C>>(&response, expected);
    }
    check(&raft::SnapshotResponse::<C>::new(vote()), "05010301");
    // The first message of a snapshot.
    let head = (vote(), meta());
    let bytes = (&head.0, &head.1).to_bytes().unwrap();
    let expected = format!("050103010104ac020104ac02{MEMBERS}00");
    assert_eq!(hex(&bytes), expected);
    let decoded = <(VoteOf<C>, SnapshotMetaOf<C>)>::from_bytes(&bytes).unwrap();
    assert_eq!(decoded, head);
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
struct Server {
    rack: u64,
    host: String,
}

openraft::declare_raft_types!(Own: D = String, R = (), Node = Server);

/// The log stores an application's own types as openraft serializes them. These bytes are from openraft 0.10.0-alpha.37.
#[test]
fn own_types_that_the_alpha_has_stored_are_read() {
    check_part(&VoteOf::<Own>::new_committed(5, 3), "050301");
    let log_id = LogIdOf::<Own>::new(LeaderIdOf::<Own>::new(4, 2).to_committed(), 300);
    let server = |id| Server {
        rack: 7,
        host: format!("h{id}"),
    };
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, server(id))));
    let members = Membership::new(vec![[1, 2].into(), [2].into()], nodes).unwrap();
    let cbor_head = "0402ac0205a2666c6f675f6964a2696c65616465725f6964a2647465726d04676e6f64655f69640265696e64657819012c\
                     677061796c6f6164";
    for (payload, postcard, cbor) in [
        (
            EntryPayload::Blank,
            "0402ac02040402ac0200",
            format!("{cbor_head}65426c616e6b"),
        ),
        (
            EntryPayload::Normal("put".to_owned()),
            "0402ac020103707574",
            "0402ac020363707574".to_owned(),
        ),
        (
            EntryPayload::Membership(members),
            "0402ac02040402ac020202020102010203010702683102070268320307026833",
            format!(
                "{cbor_head}a16a4d656d62657273686970a267636f6e66696773828201028102656e6f646573a301a2647261636b0764686f7374626831\
                 02a2647261636b0764686f737462683203a2647261636b0764686f7374626833"
            ),
        ),
    ] {
        let expected = EntryOf::<Own> { log_id, payload };
        for stored in [postcard, &cbor] {
            let byte = |at| u8::from_str_radix(&stored[at..at + 2], 16).unwrap();
            let bytes = Vec::from_iter((0..stored.len()).step_by(2).map(byte));
            assert_eq!(super::entry::read::<Own>(&bytes).as_ref(), Ok(&expected));
        }
    }
}
