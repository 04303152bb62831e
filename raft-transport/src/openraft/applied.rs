//! [`Applied`]: progress of the state machine, which is stored in the same transaction as the map.

use std::io;

use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition};

use super::format::postcard;
use super::{
    format::{Part, engine},
    state::{broken, existing_table},
};

/// Last applied entry and last applied membership.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) last: Option<engine::LogId>,
    pub(super) members: engine::StoredMembership,
}

impl Applied {
    /// Reads the progress of the map in `transaction`.
    pub(super) fn of(transaction: &ReadTransaction) -> io::Result<Self> {
        let meta = existing_table(transaction, META)?;
        meta.map_or_else(|| Ok(Self::default()), |meta| Self::read(&meta))
    }

    pub(super) fn read(
        table: &impl ReadableTable<&'static str, &'static [u8]>,
    ) -> io::Result<Self> {
        let Some(bytes) = table.get(APPLIED).map_err(broken)? else {
            return Ok(Self::default());
        };
        let (Part(last), Part(members)) = postcard::from_bytes(bytes.value()).map_err(broken)?;
        Ok(Self { last, members })
    }

    pub(super) fn write(
        &self,
        table: &mut redb::Table<'_, &'static str, &'static [u8]>,
    ) -> io::Result<()> {
        let parts = (Part(&self.last), Part(&self.members));
        let bytes = postcard::to_vec(&parts).map_err(broken)?;
        table.insert(APPLIED, bytes.as_slice()).map_err(broken)?;
        Ok(())
    }

    /// Returns the metadata of a snapshot of this state.
    pub(super) fn into_meta(self) -> engine::SnapshotMeta {
        engine::SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.members,
        }
    }
}

/// Returns the log id of the last applied entry, and the last applied membership.
pub(super) fn stored_progress(
    database: &Database,
) -> io::Result<(Option<engine::LogId>, engine::StoredMembership)> {
    let applied = Applied::of(&database.begin_read().map_err(broken)?)?;
    Ok((applied.last, applied.members))
}

pub(super) const META: TableDefinition<'static, &'static str, &'static [u8]> =
    TableDefinition::new("meta");
const APPLIED: &str = "applied";
