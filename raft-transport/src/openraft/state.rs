//! [`State`] and [`View`]: the replicated map during a command, and as a consistent view for readers. Both are redb tables.

use std::{fmt, io, ops::Bound};

use redb::{
    Database, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, Table,
    TableDefinition, Value,
};

/// Table with the replicated map.
pub(super) const STATE: TableDefinition<'static, &'static [u8], &'static [u8]> =
    TableDefinition::new("state");

/// Replicated map while a command is applied. Readers see the changes after the whole batch of commands is committed.
pub struct State<'a> {
    table: Table<'a, &'static [u8], &'static [u8]>,
    /// Size of the keys and values that were written.
    pub(super) written_bytes: u64,
}

impl<'a> State<'a> {
    pub(super) const fn new(table: Table<'a, &'static [u8], &'static [u8]>) -> Self {
        Self {
            table,
            written_bytes: 0,
        }
    }
}

impl State<'_> {
    /// Returns the value of a key.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self
            .table
            .get(key)
            .map_err(broken)?
            .map(|value| value.value().to_vec()))
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.table.insert(key, value).map_err(broken)?;
        self.written_bytes += (key.len() + value.len()) as u64;
        Ok(())
    }

    /// Removes a key. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn remove(&mut self, key: &[u8]) -> io::Result<bool> {
        Ok(self.table.remove(key).map_err(broken)?.is_some())
    }

    /// Returns up to `limit` pairs whose keys are not less than `from`, in key order.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn scan(&self, from: &[u8], limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        scan(&self.table, Bound::Included(from), limit)
    }
}

impl fmt::Debug for State<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("State")
    }
}

/// Consistent view of the replicated map. Later changes do not affect it.
pub struct View(Option<ReadOnlyTable<&'static [u8], &'static [u8]>>);

impl View {
    pub(super) fn new(database: &Database) -> io::Result<Self> {
        let transaction = database.begin_read().map_err(broken)?;
        existing_table(&transaction, STATE).map(Self)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let Some(table) = &self.0 else {
            return Ok(None);
        };
        Ok(table
            .get(key)
            .map_err(broken)?
            .map(|value| value.value().to_vec()))
    }

    /// Returns up to `limit` pairs, starting at the bound `from`, in key order.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn scan(&self, from: Bound<&[u8]>, limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.0
            .as_ref()
            .map_or_else(|| Ok(Vec::new()), |table| scan(table, from, limit))
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("View")
    }
}

fn scan(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    from: Bound<&[u8]>,
    limit: usize,
) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    table
        .range((from, Bound::Unbounded))
        .map_err(broken)?
        .take(limit)
        .map(|pair| {
            let (key, value) = pair.map_err(broken)?;
            Ok((key.value().to_vec(), value.value().to_vec()))
        })
        .collect()
}

/// Returns a table, or `None` if nothing was written to it yet.
pub(super) fn existing_table<K: Key + 'static, V: Value + 'static>(
    transaction: &ReadTransaction,
    definition: TableDefinition<'_, K, V>,
) -> io::Result<Option<ReadOnlyTable<K, V>>> {
    match transaction.open_table(definition) {
        Ok(table) => Ok(Some(table)),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(broken(error)),
    }
}

/// Converts an error of redb, or of the stored data, into the engine's error type.
pub(super) fn broken(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(error)
}
