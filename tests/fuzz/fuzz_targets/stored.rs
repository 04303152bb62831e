//! Reads the formats of a node: tokens, backups, marks of the log, admissions, revoked keys and
//! members. The first byte selects the format. The checks add the checksums, which a fuzzer cannot
//! guess.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]

// The included files import `auth` and `vm` from that crate.
extern crate self as blixard_services;

#[path = "../../../node/src/cluster/admission.rs"]
mod admission;
#[path = "../../../node/src/archive/format.rs"]
mod format;
#[path = "../../../node/src/layout.rs"]
mod layout;
#[path = "../../../raft-transport/src/openraft/disk/mark.rs"]
mod mark;
#[path = "../../../node/src/archive/omissions.rs"]
mod omissions;
#[path = "../../../raft-transport/src/openraft/disk/origin.rs"]
mod origin;
#[path = "../../../services/src/private_files.rs"]
mod private_files;
#[path = "../../../node/src/quoted.rs"]
mod quoted;
#[path = "../../../raft-transport/src/openraft/format/postcard.rs"]
mod raft_postcard;
#[path = "../../../raft-transport/src/random.rs"]
mod random;
#[path = "../../../node/src/relays.rs"]
mod relays;
#[path = "../../../node/src/cluster/revoked.rs"]
mod revoked;
#[path = "support/stubs.rs"]
mod stubs;
mod support;
#[path = "../../../node/src/cluster/token.rs"]
mod token;
#[path = "support/vm.rs"]
mod vm;

mod openraft {
    pub(crate) mod format {
        pub(crate) use crate::raft_postcard as postcard;
    }
}

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Component, Path},
};

use admission::{Admission, Record};
use blixard_rpc::transport::iroh::SecretKey;
use stubs::{self as auth, self as durable, self as peers, self as sink, self as space};
use token::Token;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let [kind, input @ ..] = data {
        [tokens, archive, backup, marks, lists][usize::from(kind % 5)](input);
    }
});

/// Reads the input as a token, as the members of a token, and as its relays.
fn tokens(data: &[u8]) {
    let _ = Token::from_argument(&format!("@{}", support::file("token", data).display()));
    let secret = SecretKey::from_bytes(&[7; 32]);
    let signed = |bytes: &[u8]| hex::encode([bytes, &secret.sign(bytes).to_bytes()[..4]].concat());
    let text = |members| {
        format!(
            "blixard-{}",
            signed(&[&[1][..], &secret.to_bytes(), members].concat())
        )
    };
    if let Ok(token) = text(data).parse::<Token>() {
        assert_eq!(token.to_string(), text(data));
    }
    if let Ok((_, relays)) = Token::with_relays_from(&format!("{}-{}", text(&[]), signed(data))) {
        let _ = relays.network();
    }
}

/// Reads the input as an archive. No path may leave the folder of a restore.
fn archive(data: &[u8]) {
    let mut data = data.to_vec();
    for block in data.as_chunks_mut::<512>().0 {
        if block[257..].starts_with(b"ustar") {
            let mut header = tar::Header::from_byte_slice(block).clone();
            header.set_cksum();
            *block = *header.as_bytes();
        }
    }
    let _ = format::read(
        &support::file("backup.tar", &data),
        |path, size_bytes, content| {
            assert!(
                path.components()
                    .all(|it| matches!(it, Component::Normal(_)))
            );
            assert!(io::copy(content, &mut io::sink())? <= size_bytes);
            Ok(())
        },
    );
}

/// Writes a backup with the input as a file, and reads the backup. The first bytes of the input are
/// the position of a damaged byte, which must be refused unless the content stays the same.
fn backup(data: &[u8]) {
    let [high, low, change, ..] = *data else {
        return;
    };
    let path = support::file("backup.tar", &[]);
    let mut writer = format::ArchiveWriter::create(&path).unwrap();
    for (name, content) in [
        (format::DESCRIPTION, format::describe("fuzz").as_bytes()),
        (format::STATE, data),
    ] {
        writer.begin(name).unwrap();
        writer.data(content).unwrap();
        writer.end(content.len() as u64).unwrap();
    }
    writer.finish().unwrap();
    let read = |path: &Path| {
        let mut all = Vec::new();
        format::read(path, |_, _, content| {
            content.read_to_end(&mut all).map(drop)
        })
        .map(|_| all)
    };
    assert_eq!(read(&path).unwrap(), data);
    let mut bytes = fs::read(path).unwrap();
    let at = usize::from(u16::from_be_bytes([high, low])) % bytes.len();
    bytes[at] ^= change;
    if let Ok(content) = read(&support::file("backup.tar", &bytes)) {
        assert_eq!(content, data);
    }
}

/// Reads a mark with one intact slot, and the input in the other slot. The mark must not confirm a
/// log that lacks a transaction.
fn marks(data: &[u8]) {
    const SLOT_BYTES: usize = 4096;
    let Some((count, other)) = data.split_first_chunk() else {
        return;
    };
    let (count, path) = (u64::from_le_bytes(*count), support::file("log-0.mark", &[]));
    let record = postcard::to_vec(&(count, origin::Origin::of(&path).unwrap())).unwrap();
    let mut file = File::options().write(true).open(path).unwrap();
    for mut slot in [
        [blake3::hash(&record).as_bytes(), &record[..]].concat(),
        other.to_vec(),
    ] {
        slot.resize(SLOT_BYTES, 0);
        file.write_all(&slot).unwrap();
    }
    let confirms = |count| mark::Mark::confirms(support::folder(), count).unwrap();
    assert!(!count.checked_sub(1).is_some_and(confirms));
    assert!(count.checked_add(1).is_none_or(confirms));
}

/// Reads the input as each format with lines, and stores it as a value of an admission.
fn lists(data: &[u8]) {
    support::file("members", data);
    support::file("relays", data);
    let _ = layout::Layout::open(support::folder());
    let _ = relays::Relays::open(support::folder());
    let text = String::from_utf8_lossy(data);
    let mut admission: Admission = text.parse().unwrap_or_default();
    admission.set_peer(Record::new("key").with("name", &text));
    let back: Admission = admission.to_string().parse().unwrap();
    assert_eq!(back.peer("key"), admission.peer("key"));
    let _ = back.tokens().count();
    revoked_keys(data);
    omitted(&text);
}

/// Reads the file `revoked`. All its keys must stay removed after another removal is saved.
fn revoked_keys(data: &[u8]) {
    support::file("revoked", data);
    let open = || revoked::Revoked::open(support::folder(), None);
    let Ok(mut revoked) = open() else { return };
    let (mut before, mut after) = (Admission::default(), Admission::default());
    revoked.complete(&mut before, None);
    before.remove(Record::new(&"7".repeat(64)));
    support::runtime().block_on(revoked.save(&before, Some(1)));
    open().unwrap().complete(&mut after, None);
    for key in String::from_utf8_lossy(data).lines().skip(2) {
        assert!(after.is_removed(key));
    }
}

/// Reads the text as a path in a backup, and as its omissions. The report must be safe to print.
fn omitted(text: &str) {
    let mut omissions = omissions::Omissions::default();
    for path in [text, format::OMITTED] {
        omissions.note(Path::new(path), text.as_bytes()).unwrap();
    }
    let report = omissions::report("x", &omissions.lines().unwrap());
    assert!(report.chars().all(|it| it == '\n' || !it.is_control()));
}
