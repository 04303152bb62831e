//! The entries in `log.redb`: their format, the migration to it, and commands that must not enter the log.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    sync::{Arc, Mutex},
};

use blixard_services::redb_stamp::{Format, Stamp};
use openraft::RaftTypeConfig;
use redb::{Database, ReadableTable as _};

use super::format::postcard;
use super::{
    format::{
        Part,
        entry::{self, Encoding},
    },
    log_writer::{LOG, META, PURGED},
    machine::MAX_COMMAND_BYTES,
    state::broken,
};

/// Entries whose commands the log has replaced by blanks, and that are not applied yet.
///
/// The engine's `client_write` cannot refuse a command, and an error of the log would stop the engine. The engine replicates and applies only
/// what it reads from the log, so all members see the blank. The state machine then drops the responder, which fails that one write.
pub(super) type Refused<L> = Arc<Mutex<BTreeSet<L>>>;

pub(super) fn decode<C: RaftTypeConfig>(index: u64, bytes: &[u8]) -> io::Result<C::Entry> {
    entry::read::<C>(bytes).map_err(|cause| {
        let problem = format!("entry {index} of the log cannot be read: {cause}: start the member with the commands that it had when it stored the entry");
        io::Error::new(io::ErrorKind::InvalidData, problem)
    })
}

/// Encodes an entry that the cluster has accepted, whatever its size.
pub(super) fn encode<C: RaftTypeConfig>(entry: &C::Entry) -> Result<(C::Entry, Vec<u8>), String> {
    let mut bytes = Vec::with_capacity(FIRST_BYTES);
    let read = entry::write_accepted::<C>(entry, usize::MAX, &mut bytes)?;
    Ok((read, bytes))
}

/// Encodes a new entry of this leader. A command must fit CBOR, so that its type can change later.
pub(super) fn encode_new<C: RaftTypeConfig>(
    entry: &C::Entry,
) -> Result<(C::Entry, Vec<u8>), String> {
    let mut bytes = Vec::with_capacity(FIRST_BYTES);
    let read = match entry::command::<C>(entry) {
        Some(_) => entry::write::<C>(entry, Encoding::Cbor, MAX_COMMAND_BYTES, &mut bytes)?,
        // The entry may be a change of the members, which nobody can refuse here.
        None => entry::write_accepted::<C>(entry, MAX_COMMAND_BYTES, &mut bytes)?,
    };
    Ok((read, bytes))
}

/// Converts the commands of a log to CBOR, so that their type can change afterwards. After an error or a crash, the migration can be repeated.
///
/// Entries of an earlier type are purged if the snapshot, which ends at this index, contains them.
pub(super) fn migrate<C: RaftTypeConfig>(
    database: &Database,
    path: &Path,
    snapshot: Option<u64>,
) -> io::Result<()> {
    let writing = database.begin_write().map_err(broken)?;
    let mut log = writing.open_table(LOG).map_err(broken)?;
    let mut next = 0;
    loop {
        let found = log
            .range(next..)
            .map_err(broken)?
            .next()
            .transpose()
            .map_err(broken)?;
        let Some((index, bytes)) =
            found.map(|(index, bytes)| (index.value(), bytes.value().to_vec()))
        else {
            break;
        };
        match decode::<C>(index, &bytes) {
            Ok(entry) => {
                let (_, bytes) = encode::<C>(&entry).map_err(broken)?;
                log.insert(index, bytes.as_slice()).map_err(broken)?;
            }
            Err(_) if Some(index) <= snapshot => {
                let (purged, _) = entry::log_id::<C>(&bytes).map_err(broken)?;
                let purged = postcard::to_vec(&Part(&purged)).map_err(broken)?;
                log.retain_in(..=index, |_, _| false).map_err(broken)?;
                writing
                    .open_table(META)
                    .map_err(broken)?
                    .insert(PURGED, purged.as_slice())
                    .map_err(broken)?;
            }
            Err(error) => {
                return Err(io::Error::new(
                    error.kind(),
                    format!("{error}, or let its previous version build a snapshot first"),
                ));
            }
        }
        next = index + 1;
    }
    drop(log);
    writing.commit().map_err(broken)?;
    Stamp(database).write(path, SECOND_FORMAT, None)
}

/// Format of a log whose commands are in CBOR.
pub(super) const SECOND_FORMAT: Format = Format {
    version: 2,
    release: "0.1.2",
};

const FIRST_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use openraft::{entry::RaftEntry, testing::log_id};
    use redb::{ReadableDatabase as _, backends::InMemoryBackend};

    use super::*;

    openraft::declare_raft_types!(Before: D = String, R = ());
    openraft::declare_raft_types!(After: D = u8, R = ());

    #[test]
    fn the_migration_purges_an_unreadable_entry_only_if_the_snapshot_has_it() {
        let database = Database::builder()
            .create_with_backend(InMemoryBackend::new())
            .unwrap();
        let writing = database.begin_write().unwrap();
        // Only an empty string is also a number in postcard.
        for (index, command) in (1..).zip(["", "old", ""]) {
            let entry = RaftEntry::new_normal(log_id::<Before>(1, 1, index), command.to_owned());
            let mut bytes = Vec::new();
            entry::write::<Before>(&entry, Encoding::Postcard, usize::MAX, &mut bytes).unwrap();
            writing
                .open_table(LOG)
                .unwrap()
                .insert(index, bytes.as_slice())
                .unwrap();
        }
        writing.commit().unwrap();
        let migrated = |snapshot| {
            let result = migrate::<After>(&database, Path::new("log.redb"), Some(snapshot));
            let log = database.begin_read().unwrap().open_table(LOG).unwrap();
            (
                result.is_ok(),
                Vec::from_iter(log.iter().unwrap().map(|it| it.unwrap().0.value())),
            )
        };
        assert_eq!(migrated(1), (false, vec![1, 2, 3]));
        assert_eq!(migrated(2), (true, vec![3]));
        let meta = database.begin_read().unwrap().open_table(META).unwrap();
        let purged = entry::log_id::<After>(meta.get(PURGED).unwrap().unwrap().value())
            .unwrap()
            .0;
        assert_eq!(purged.index, 2);
    }
}
