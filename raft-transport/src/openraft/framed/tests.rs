//! Requests between members whose commands differ.

use std::{fmt, io};

use proptest::{prelude::*, test_runner::RngSeed};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::*;
use crate::openraft::{
    Machine, State, Types,
    format::{engine, entry::Encoding},
};

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Command<T>(T);

impl<T> fmt::Display for Command<T> {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

trait Value: Clone + fmt::Debug + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + fmt::Debug + Serialize + DeserializeOwned + Send + Sync + 'static> Value for T {}

impl<T: Value> Machine for Command<T> {
    type Command = Self;
    type Answer = ();

    fn apply(&self, _: &mut State<'_>, _: Self) -> io::Result<()> {
        Ok(())
    }
}

type With<T> = Types<Command<T>>;

fn request<T: Value>(commands: &[T]) -> Splitter<With<T>> {
    let id = |index| engine::LogId::new_term_index(1, index);
    Splitter::new(AppendEntriesRequest {
        vote: engine::Vote::new_committed(1, 2),
        prev_log_id: Some(id(4)),
        entries: commands
            .iter()
            .zip(5..)
            .map(|(it, at)| RaftEntry::new_normal(id(at), Command(it.clone())))
            .collect(),
        leader_commit: Some(id(3)),
    })
}

/// Checks that a member with the command `R` takes neither an entry nor a wrong commit index.
fn check_refused<S: Value, R: Value>(commands: &[S]) {
    for store in [None, Some([7; 16].into())] {
        let bytes = request(commands).next(store).unwrap();
        let (WithStore { message, .. }, unreadable) =
            read_entries::<With<R>>(&bytes, None).unwrap();
        assert_eq!(
            (message.entries.len(), unreadable.map(|it| it.index)),
            (0, Some(5))
        );
        assert!(message.leader_commit.is_none_or(|it| it.index == 3));
    }
}

#[test]
fn a_request_keeps_its_bytes() {
    let commands = ["a".to_owned()];
    let framed = request(&commands).next(None).unwrap();
    assert_eq!(
        framed[10..],
        [
            1, 1, 2, 1, 1, 1, 4, 1, 1, 3, 0, 0, 0, 0, 5, 1, 5, 3, 0x61, b'a'
        ]
    );
}

#[test]
fn only_a_heartbeat_is_read_without_a_frame() {
    let unframed = |commands: &[String]| {
        let (message, store) = (request(commands).request, Some([7; 16].into()));
        let bytes = WithStore { message, store }.to_bytes().unwrap();
        read_entries::<With<String>>(&bytes, None)
    };
    let refusal = unframed(&["a".to_owned()]).err().unwrap();
    assert_eq!(refusal.message(), UNFRAMED);

    let (read, unreadable) = unframed(&[]).unwrap();
    assert!(unreadable.is_none() && read.store.is_some());
    assert_eq!(read.message.leader_commit.unwrap().index, 3);
}

#[test]
fn an_unreadable_entry_that_a_snapshot_contains_is_skipped() {
    let bytes = request(&[1, 2]).next(None).unwrap();
    let (read, unreadable) = read_entries::<With<String>>(&bytes, Some(5)).unwrap();
    assert_eq!(
        (read.message.entries.len(), unreadable.unwrap().index),
        (1, 6)
    );
}

#[test]
fn a_voter_without_a_node_is_refused_in_the_formats_of_serde() {
    type C = With<String>;
    const VOTER: u8 = 23;
    // The voters precede the nodes. openraft's constructor would refuse the result.
    let with_other_voter = |mut bytes: Vec<u8>| {
        *bytes.iter_mut().find(|byte| **byte == VOTER).unwrap() -= 1;
        bytes
    };
    let log_id = engine::LogId::new_term_index(1, 5);
    let members: engine::Membership = postcard::from_bytes(&[1, 1, VOTER, 1, VOTER, 0]).unwrap();
    let whole: engine::Entry<Command<String>> = RaftEntry::new_membership(log_id, members.clone());
    for (kind, encoding) in [(4_u8, Encoding::Postcard), (5, Encoding::Cbor)] {
        let mut bytes = postcard::to_vec(&(Part(&log_id), kind)).unwrap();
        entry::write_value(&whole, encoding, usize::MAX, &mut bytes).unwrap();
        assert!(entry::read::<C>(&bytes).is_ok());
        let cause = entry::read::<C>(&with_other_voter(bytes)).unwrap_err();
        // The errors of postcard have no text.
        assert!(
            encoding == Encoding::Postcard || cause.contains("not found"),
            "{cause}"
        );
    }

    let meta = engine::SnapshotMeta {
        last_membership: engine::StoredMembership::new(Some(log_id), members),
        ..Default::default()
    };
    let (mut bytes, vote) = (FRAMED.to_vec(), engine::Vote::new_committed(1, 2));
    put(&(Part(&vote), None::<[u8; 16]>), &mut bytes).unwrap();
    write_stored(&meta, &mut bytes).unwrap();
    let status = read_snapshot::<C>(&with_other_voter(bytes)).unwrap_err();
    assert!(status.message().contains("not found"), "{status}");
}

#[test]
fn parts_fit_the_limit_and_follow_each_other() {
    let commands = [
        700 << 10,
        700 << 10,
        9000,
        crate::openraft::MAX_COMMAND_BYTES - 8,
        1,
    ]
    .map(|it| "x".repeat(it));
    let (mut splitter, mut parts) = (request(&commands), Vec::new());
    while !splitter.is_done() {
        let bytes = splitter.next(None).unwrap();
        assert!(bytes.len() <= MAX_PAYLOAD_BYTES);
        let part = read_entries::<With<String>>(&bytes, None)
            .unwrap()
            .0
            .message;
        parts.push((first_index(&part), part.entries.len()));
    }
    assert_eq!(parts, [(5, 2), (7, 1), (8, 1), (9, 1)]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_further_or_missing_field_is_noticed(commands in prop::collection::vec((0..9_u64, prop::option::of(0..9_u64)), 1..4)) {
        check_refused::<_, (u64,)>(&commands);
        let shorter = Vec::from_iter(commands.iter().map(|it| (it.0,)));
        check_refused::<_, (u64, u64)>(&shorter);
        check_refused::<_, (u64, Option<u64>)>(&shorter);
    }

    #[test]
    fn no_bytes_of_a_command_change_the_request(content: [u8; 9]) {
        let mut bytes = request(&[u64::MAX]).next(None).unwrap();
        *bytes.last_chunk_mut().unwrap() = content;
        let (read, unreadable) = read_entries::<With<Vec<Option<u8>>>>(&bytes, None).unwrap();
        prop_assert_eq!(read.message.leader_commit.unwrap().index, 3);
        prop_assert_eq!(read.message.entries.is_empty(), unreadable.is_some());
    }
}
