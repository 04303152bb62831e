//! [`Records`]: the records of images in a redb file, which only one daemon can open at a time.
//!
//! Changes are atomic, and survive a crash once [`Records::change`] has returned. The copy in memory contains only
//! committed changes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, Status, message};
use bytes::Bytes;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use tokio::sync::Mutex as AsyncMutex;

use super::stamp::Stamp;
use crate::database::{self, Failure, decode, encode};
use crate::image::{
    messages::ImageFormat,
    validate::{Word, hex},
};

/// Maximum number of image names on a node.
pub(crate) const MAX_IMAGES: usize = 10_000;

/// Name of an image and the hash that it refers to. Encoded as protobuf on disk, so that newer daemons can read older
/// records.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Name {
    pub(crate) hash: Bytes,
    pub(crate) format: ImageFormat,
    pub(crate) readers: Vec<String>,
    pub(crate) created_at: SystemTime,
    /// Whether the image is shared from a file.
    pub(crate) shared: bool,
    /// The file from which the image was shared last.
    pub(crate) source: Option<Shared>,
}

impl Name {
    pub(crate) fn hash(&self) -> Word {
        // An invalid hash in the record refers to no content.
        Word::try_from(&*self.hash).unwrap_or_default()
    }

    /// Checks that this name refers to the given content and format.
    pub(crate) fn check(&self, name: &str, hash: Option<&Word>, format: ImageFormat) -> Result<()> {
        if hash.is_some_and(|hash| self.hash() != *hash) {
            return Err(Status::already_exists(format!(
                "the name {name} refers to the content {}: remove it first, or use another name",
                hex(&self.hash())
            )));
        }
        if self.format != format {
            return Err(Status::already_exists(format!(
                "the image {name} has the format {:?}, not {format:?}: remove it first, or use another name",
                self.format
            )));
        }
        Ok(())
    }
}

/// Content of an image.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Blob {
    pub(crate) size_bytes: u64,
    pub(crate) here: Here,
    /// Files that an earlier release has shared in place. Empty once the store has its own copy.
    pub(crate) files: Vec<Shared>,
    pub(crate) used_at: SystemTime,
}

impl Blob {
    /// Returns whether the store has had a complete copy of its own.
    pub(crate) fn is_owned(&self) -> bool {
        self.here == Here::All && self.files.is_empty()
    }
}

/// Availability of content on this node.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Here {
    #[default]
    Nothing = 0,
    Some = 1,
    All = 2,
    #[unknown]
    Other(i32),
}

/// Shared file, and its metadata at the time of sharing.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shared {
    /// Path relative to the node's image folder.
    pub(crate) file: String,
    pub(crate) stamp: Stamp,
    /// Absolute path at which the store reads the file. Empty in records of releases that did not record it.
    pub(crate) path: String,
}

/// All records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) names: BTreeMap<String, Name>,
    pub(crate) blobs: BTreeMap<Word, Blob>,
}

impl Known {
    /// Returns the names that refer to this content.
    pub(crate) fn names_of(&self, hash: &Word) -> impl Iterator<Item = (&String, &Name)> {
        self.names
            .iter()
            .filter(move |(_, it)| it.hash[..] == hash[..])
    }

    /// Returns the current time, or a later one, so that the image that is used last always has the latest time. Eviction depends on this
    /// order, and the clock of the node may have been set back.
    pub(crate) fn time_of_use(&self) -> SystemTime {
        let latest = self.blobs.values().map(|blob| blob.used_at).max();
        let next = latest.and_then(|latest| latest.checked_add(Duration::from_nanos(1)));
        let now = SystemTime::now();
        next.map_or(now, |next| next.max(now))
    }

    /// Checks that a name is free, or refers to this content already.
    pub(crate) fn check_name(&self, name: &str, hash: &Word, format: ImageFormat) -> Result<()> {
        self.names.get(name).map_or_else(
            || self.check_places(),
            |it| it.check(name, Some(hash), format),
        )
    }

    /// Checks that the limit of names is not reached.
    pub(crate) fn check_places(&self) -> Result<()> {
        if self.names.len() >= MAX_IMAGES {
            return Err(Status::resource_exhausted(format!(
                "this node has reached the limit of {MAX_IMAGES} images: remove one first"
            )));
        }
        Ok(())
    }
}

/// Records of images. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Records(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// Locked during a commit, so that changes are made one after the other. After a failed commit, the file is
    /// closed and opened again, because the change may have reached the disk anyway.
    database: AsyncMutex<Option<Arc<Database>>>,
    known: Mutex<Arc<Known>>,
}

impl Records {
    /// Opens the file, and creates it if it does not exist. Blocks the thread.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let database = open(path)?;
        let known = read(&database).map_err(|failure| failure.status(path, "read"))?;
        Ok(Self(Arc::new(Inner {
            path: path.to_owned(),
            database: AsyncMutex::new(Some(Arc::new(database))),
            known: Mutex::new(Arc::new(known)),
        })))
    }

    /// Returns the committed records.
    pub(crate) fn known(&self) -> Arc<Known> {
        Arc::clone(&self.0.lock())
    }

    /// Applies `edit` to the records and commits them. If `edit` returns an error, nothing is changed.
    ///
    /// # Cancel safety
    ///
    /// A change that was started completes in the background.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        edit: impl FnOnce(&mut Known) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = Arc::clone(&self.0);
        let changing = tokio::spawn(async move {
            let mut database = inner.database.lock().await;
            let opened = match &*database {
                Some(opened) => Arc::clone(opened),
                None => Arc::clone(database.insert(inner.read_again().await?)),
            };
            let before = Arc::clone(&inner.lock());
            let mut after = Known::clone(&before);
            let answer = edit(&mut after)?;
            let writing = move || write(&opened, &before, &after).map(|()| after);
            match tokio::task::spawn_blocking(writing).await {
                Ok(Ok(after)) => {
                    *inner.lock() = Arc::new(after);
                    Ok(answer)
                }
                Ok(Err(failure)) => {
                    *database = None;
                    *database = inner.read_again().await.ok();
                    Err(failure.status(&inner.path, "write"))
                }
                Err(_) => Err(stopped()),
            }
        });
        changing.await.map_err(|_| stopped())?
    }

    /// Closes the file.
    pub(crate) async fn close(&self) {
        self.0.database.lock().await.take();
    }
}

impl Inner {
    /// Opens the file again and replaces the copy in memory by its content.
    async fn read_again(&self) -> Result<Arc<Database>> {
        let path = self.path.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let database = open(&path)?;
            let known = read(&database).map_err(|failure| failure.status(&path, "read"))?;
            Ok::<_, Status>((Arc::new(database), known))
        });
        let (database, known) = reading.await.map_err(|_| stopped())??;
        *self.lock() = Arc::new(known);
        Ok(database)
    }

    fn lock(&self) -> MutexGuard<'_, Arc<Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn stopped() -> Status {
    Status::unavailable("the records of images are closed: the daemon is stopping")
}

fn open(path: &Path) -> Result<Database> {
    database::open(path, |writing| {
        writing.open_table(NAMES)?;
        writing.open_table(BLOBS)?;
        Ok(())
    })
}

fn read(database: &Database) -> Result<Known, Failure> {
    let mut known = Known::default();
    let reading = database.begin_read()?;
    for entry in reading.open_table(NAMES)?.iter()? {
        let (name, bytes) = entry?;
        let record = decode(bytes.value(), &format!("the image {}", name.value()))
            .map_err(Failure::Message)?;
        known.names.insert(name.value().to_owned(), record);
    }
    for entry in reading.open_table(BLOBS)?.iter()? {
        let (hash, bytes) = entry?;
        let hash = *hash.value();
        let text = hex(&hash);
        let blob = decode(bytes.value(), &format!("the image {text}")).map_err(Failure::Message)?;
        known.blobs.insert(hash, blob);
    }
    Ok(known)
}

/// Writes the differences between two versions of the records.
fn write(database: &Database, before: &Known, after: &Known) -> Result<(), Failure> {
    let writing = database.begin_write()?;
    {
        let mut names = writing.open_table(NAMES)?;
        for name in before.names.keys() {
            if !after.names.contains_key(name) {
                names.remove(name.as_str())?;
            }
        }
        for (name, record) in &after.names {
            if before.names.get(name) != Some(record) {
                let bytes = encode(record).map_err(Failure::Message)?;
                names.insert(name.as_str(), bytes.as_ref())?;
            }
        }
        let mut blobs = writing.open_table(BLOBS)?;
        for hash in before.blobs.keys() {
            if !after.blobs.contains_key(hash) {
                blobs.remove(hash)?;
            }
        }
        for (hash, blob) in &after.blobs {
            if before.blobs.get(hash) != Some(blob) {
                let bytes = encode(blob).map_err(Failure::Message)?;
                blobs.insert(hash, bytes.as_ref())?;
            }
        }
    }
    writing.commit()?;
    Ok(())
}

const NAMES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("names");
const BLOBS: TableDefinition<'_, &[u8; 32], &[u8]> = TableDefinition::new("contents");

#[cfg(test)]
mod tests {
    use blixard_rpc::iroh_service;

    use super::*;

    /// Declares a method for the types, because the schema of a service contains all types that its methods use.
    #[iroh_service(package = "blixard.stored.image.v1")]
    #[allow(dead_code, reason = "only the schema is used")]
    trait Images {
        async fn records(&self, name: Name) -> Result<Blob>;
    }

    /// Later releases must read the records of this one, and earlier releases the records of later ones.
    #[test]
    fn the_fields_of_stored_records_keep_their_numbers_and_types() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/stored/image");
        blixard_rpc_schema::check(folder, &[ImagesService::descriptor()]);
    }

    #[test]
    fn the_last_use_has_the_latest_time_after_the_clock_was_set_back() {
        let mut known = Known::default();
        let ahead = SystemTime::now() + Duration::from_secs(5 * 3600);
        for (hash, used_at) in [(1, ahead), (2, SystemTime::now())] {
            let blob = Blob {
                size_bytes: 1,
                here: Here::All,
                files: Vec::new(),
                used_at,
            };
            known.blobs.insert([hash; 32], blob);
        }
        assert!(known.time_of_use() > ahead);
        known.blobs.remove(&[1; 32]);
        assert!(known.time_of_use() < ahead);
    }
}
