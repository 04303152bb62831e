//! Reads the messages between Raft members: entries, the start of a snapshot, notes, and the
//! information about a member. The first byte selects the message. An accepted message must survive
//! a round trip.

#![no_main]
#![allow(
    dead_code,
    unused_imports,
    reason = "the included files have more than their parsers"
)]
#![allow(
    unexpected_cfgs,
    reason = "the included files name features of their crates"
)]

#[path = "../../../raft-transport/src/openraft/codec.rs"]
mod codec;
#[path = "support/command.rs"]
mod command;
#[path = "../../../raft-transport/src/openraft/format/mod.rs"]
mod format;
// rustfmt would look for the tests of this file in the wrong folder.
#[rustfmt::skip]
#[path = "../../../raft-transport/src/openraft/framed.rs"]
mod framed;
#[path = "../../../raft-transport/src/openraft/conversions.rs"]
mod conversions;
#[path = "../../../raft-transport/src/openraft/member_info.rs"]
mod member_info;
#[path = "../../../raft-transport/src/random.rs"]
mod random;
#[path = "../../../raft-transport/src/openraft/store_id.rs"]
mod store_id;
#[path = "../../../raft-transport/src/openraft/with_store.rs"]
mod with_store;

/// The path under which the included files import the conversions.
mod openraft {
    pub(crate) use crate::conversions;
}

mod platform {
    pub fn seeded() -> Option<u64> {
        None
    }
}

use std::collections::BTreeMap;

use ::openraft::{
    NodeInfo, RaftTypeConfig, declare_raft_types,
    raft::{AppendEntriesRequest, VoteRequest, VoteResponse},
};
use blixard_raft_transport::{MAX_BATCH_BYTES, MAX_PAYLOAD_BYTES, Member, MemberId, RaftMessage};
use command::Command;
use format::{Decode, Encode, Part, engine};
use framed::{Splitter, read_entries, read_snapshot, write_snapshot};
use member_info::MemberInfo;
use with_store::{Ballot, Noted, WithStore};

// The entries and memberships of `Basic` have our formats. Those of `Custom` have the formats of serde.
declare_raft_types!(Basic: D = Command, LeaderId = engine::LeaderId);
declare_raft_types!(Custom: D = Command, LeaderId = engine::LeaderId, Node = NodeInfo);

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let [kind, input @ ..] = data {
        let checks = [
            entries::<Basic>,
            entries::<Custom>,
            snapshot::<Basic>,
            snapshot::<Custom>,
            notes,
            member,
        ];
        checks[usize::from(*kind) % checks.len()](input);
    }
});

/// Reads an append request. The first byte is the index of the last applied entry, plus one.
fn entries<C: RaftTypeConfig<Entry: Clone + PartialEq>>(data: &[u8]) {
    let [applied, input @ ..] = data else { return };
    let applied = u64::from(*applied).checked_sub(1);
    let Ok((WithStore { message, store }, _)) = read_entries::<C>(input, applied) else {
        return;
    };
    // Only a heartbeat can have log ids that contradict each other.
    if !input.starts_with(&[0xff; 10]) {
        return assert!(message.entries.is_empty());
    }
    for is_careful in [false, true] {
        let mut splitter = Splitter::new(message.clone());
        splitter.is_careful = is_careful;
        let sent = splitter.next(store).unwrap();
        assert!(splitter.is_done());
        let (back, unreadable) = read_entries::<C>(&sent, None).unwrap();
        assert_eq!(unreadable.map(|it| it.cause), None);
        assert_eq!(back.store, store);
        assert_eq!(back.message.vote, message.vote);
        assert_eq!(back.message.prev_log_id, message.prev_log_id);
        assert_eq!(back.message.leader_commit, message.leader_commit);
        // An entry that contains NaN is not equal to itself.
        if message.entries == splitter.request.entries {
            assert_eq!(back.message.entries, message.entries);
        }
    }
}

fn snapshot<C: RaftTypeConfig>(input: &[u8]) {
    let Ok(read) = read_snapshot::<C>(input) else {
        return;
    };
    let (vote, meta) = &read.message;
    let sent = write_snapshot::<C>(vote, meta, read.store).unwrap();
    assert_eq!(read_snapshot::<C>(&sent).unwrap(), read);
}

/// Reads the input as each message that can have notes.
fn notes(input: &[u8]) {
    round_trip::<Noted<WithStore<AppendEntriesRequest<Basic>>>>(input);
    round_trip::<Noted<WithStore<conversions::HeartbeatResponse<Basic>>>>(input);
    round_trip::<Noted<WithStore<VoteRequest<Basic>>>>(input);
    // `roster::ask` reads the roster in the same way, but needs a transport.
    type Roster = (Part<Option<engine::LogId>>, BTreeMap<MemberId, MemberInfo>);
    if let Some(Noted(_, Some(notes))) = round_trip::<Noted<Ballot<VoteResponse<Basic>>>>(input)
        && let Ok((_, roster)) = postcard::from_bytes::<Roster>(&notes.roster)
    {
        for (id, info) in roster {
            let _ = info.member(id);
        }
    }
}

/// Reads the input as the information about a member, and stores it as a field.
fn member(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let info = MemberInfo::parse(&text);
    let _ = (info.store(), info.member(1));
    let info = info.with_field("name", text);
    assert_eq!(MemberInfo::parse(&info.to_string()), info);
}

fn round_trip<T: Decode + Encode>(input: &[u8]) -> Option<T> {
    let value = T::from_bytes(input).ok()?;
    let sent = value.to_bytes().unwrap();
    assert_eq!(T::from_bytes(&sent).unwrap().to_bytes().unwrap(), sent);
    Some(value)
}
