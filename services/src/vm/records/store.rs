//! [`Store`]: the database of the records.
//!
//! After [`Store::commit`] has returned, the changes survive a crash. A commit is atomic.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

#[cfg(test)]
use blixard_rpc::Status;
use blixard_rpc::{Message, Result};
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, StorageBackend as _, TableDefinition,
    TableError, WriteTransaction, backends::InMemoryBackend,
};

use super::record::{CompletedRequest, ReceivedMachine, Record};
use crate::database::{self, Failure, decode, encode};

/// Database of the records of a node. Only one daemon can open the file at a time.
#[derive(Debug)]
pub(crate) struct Store {
    path: PathBuf,
    /// `None` after a failure. The next commit then opens the file again, so that nothing is read from a connection that may be broken.
    database: Option<Database>,
    /// Makes the next commit report a failure although it is on disk.
    #[cfg(test)]
    pub(crate) in_doubt: bool,
}

/// Changes that are written in one commit.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Changed machines by name. `None` removes a machine.
    pub(crate) records: BTreeMap<String, Option<Record>>,
    /// Responses by request id. `None` removes a response.
    pub(crate) done: BTreeMap<String, Option<CompletedRequest>>,
    /// Machines that were received from other nodes, by migration. `None` removes an entry.
    pub(crate) arrived: BTreeMap<String, Option<ReceivedMachine>>,
    /// Version of the latest change.
    pub(crate) version: u64,
}

/// Complete content of the database.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) records: BTreeMap<String, Record>,
    pub(crate) done: BTreeMap<String, CompletedRequest>,
    pub(crate) arrived: BTreeMap<String, ReceivedMachine>,
    pub(crate) version: u64,
}

impl Store {
    /// Opens the file, or creates it if it does not exist.
    pub(crate) fn open(path: &Path) -> Result<(Self, Loaded)> {
        let store = Self {
            path: path.to_owned(),
            database: Some(open(path)?),
            #[cfg(test)]
            in_doubt: false,
        };
        let loaded = store.load()?;
        Ok((store, loaded))
    }

    /// Creates a file with these records, which belongs to the data folder in which it is opened first.
    pub(crate) fn create(path: &Path, records: &Changes) -> Result<()> {
        let database = database::open_in(path, None, create_tables)?;
        write(&database, records).map_err(|failure| failure.status(path, "write"))
    }

    /// Reads the records from the bytes of a file.
    pub(crate) fn parse(file: &[u8]) -> Result<Loaded> {
        let loaded = || {
            let memory = InMemoryBackend::new();
            memory.set_len(file.len() as u64)?;
            memory.write(0, file)?;
            let mut builder = Database::builder();
            // Without the check, redb panics when it reads some damaged files.
            builder.set_check_integrity_on_open(true);
            read(&builder.create_with_backend(memory)?)
        };
        loaded().map_err(|failure| failure.status(Path::new(RECORDS_FILE), "read"))
    }

    fn load(&self) -> Result<Loaded> {
        let Some(database) = &self.database else {
            return Ok(Loaded::default());
        };
        read(database).map_err(|failure| failure.status(&self.path, "read"))
    }

    /// Writes all changes atomically. Blocks until they are on disk.
    pub(crate) fn commit(&mut self, changes: &Changes) -> Result<()> {
        let database = match self.database.take() {
            Some(database) => database,
            None => open(&self.path)?,
        };
        #[cfg(test)]
        if std::mem::take(&mut self.in_doubt) {
            return match write(&database, changes) {
                Ok(()) => Err(Status::unavailable("the result of the commit is unknown")),
                Err(failure) => Err(failure.status(&self.path, "write")),
            };
        }
        match write(&database, changes) {
            Ok(()) => {
                self.database = Some(database);
                Ok(())
            }
            Err(failure) => Err(failure.status(&self.path, "write")),
        }
    }
}

fn open(path: &Path) -> Result<Database> {
    database::open(path, create_tables)
}

fn create_tables(writing: &WriteTransaction) -> Result<(), TableError> {
    writing.open_table(RECORDS)?;
    writing.open_table(DONE)?;
    writing.open_table(ARRIVED)?;
    writing.open_table(COUNTERS)?;
    Ok(())
}

fn read(database: &Database) -> Result<Loaded, Failure> {
    let mut loaded = Loaded::default();
    let reading = database.begin_read()?;
    for entry in reading.open_table(RECORDS)?.iter()? {
        let (name, bytes) = entry?;
        let record = decode(bytes.value(), name.value()).map_err(Failure::Message)?;
        loaded.records.insert(name.value().to_owned(), record);
    }
    for entry in reading.open_table(DONE)?.iter()? {
        let (id, bytes) = entry?;
        let done = decode(bytes.value(), id.value()).map_err(Failure::Message)?;
        loaded.done.insert(id.value().to_owned(), done);
    }
    for entry in reading.open_table(ARRIVED)?.iter()? {
        let (id, bytes) = entry?;
        let arrived = decode(bytes.value(), id.value()).map_err(Failure::Message)?;
        loaded.arrived.insert(id.value().to_owned(), arrived);
    }
    let counters = reading.open_table(COUNTERS)?;
    loaded.version = counters.get(VERSION)?.map_or(0, |it| it.value());
    Ok(loaded)
}

fn write(database: &Database, changes: &Changes) -> Result<(), Failure> {
    let writing = database.begin_write()?;
    {
        put(writing.open_table(RECORDS)?, &changes.records)?;
        put(writing.open_table(DONE)?, &changes.done)?;
        put(writing.open_table(ARRIVED)?, &changes.arrived)?;
        writing
            .open_table(COUNTERS)?
            .insert(VERSION, changes.version)?;
    }
    writing.commit()?;
    Ok(())
}

fn put<T: Message>(
    mut table: redb::Table<'_, &'static str, &'static [u8]>,
    changes: &BTreeMap<String, Option<T>>,
) -> Result<(), Failure> {
    for (key, value) in changes {
        match value {
            Some(value) => {
                let bytes = encode(value).map_err(Failure::Message)?;
                table.insert(key.as_str(), bytes.as_ref())?;
            }
            None => drop(table.remove(key.as_str())?),
        }
    }
    Ok(())
}

/// Name of the file in the data folder of a node.
pub(crate) const RECORDS_FILE: &str = "machines.redb";
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("machines");
const DONE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("requests");
const ARRIVED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("arrived");
const COUNTERS: TableDefinition<'_, &str, u64> = TableDefinition::new("counters");
const VERSION: &str = "version";
