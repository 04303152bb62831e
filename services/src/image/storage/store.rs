//! [`ImageStore`]: the images that are stored on this node, with their records and their content.

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use blixard_rpc::{Result, Status, status::OneLine};
use iroh_blobs::{
    Hash,
    store::fs::{
        FsStore,
        options::{InlineOptions, Options, PathOptions},
    },
};
use tokio::{
    sync::{Mutex as AsyncMutex, mpsc, oneshot},
    task::AbortHandle,
};

use super::{
    in_use::{InUse, collector},
    records::{Blob, Here, Name, Records, Shared},
    stamp::Stamp,
    verdict::Verdicts,
};
use crate::image::{
    config::ImageConfig,
    gate::Gate,
    messages::{Image, ImageState},
    validate::{Word, hex},
};
use crate::{
    data_folder::id_of,
    database,
    disk::{self, Places},
    private_files,
};

/// Images that are stored on this node. Clones share the same state.
#[derive(Clone)]
pub(crate) struct ImageStore(pub(super) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: ImageConfig,
    pub(crate) records: Records,
    store: FsStore,
    pub(crate) paths: PathOptions,
    pub(crate) gate: Gate,
    pub(crate) in_use: InUse,
    /// Files that are read completely.
    pub(crate) reads: Places,
    pub(super) verdicts: Mutex<Verdicts>,
    /// One of these is locked while a content is verified. Its hash chooses which.
    pub(super) verifying: [AsyncMutex<()>; 16],
    /// Locked while an image is mended. Contains the files that were found to have other content.
    pub(super) mending: AsyncMutex<Vec<(Word, Stamp)>>,
    /// Reasons why images could not be mended.
    pub(super) obstacles: Mutex<BTreeMap<Word, Status>>,
    upkeep: OnceLock<AbortHandle>,
    /// Locked while content is deleted, and while a task decides whether content is available or being fetched.
    /// Without the lock, such a task could use content that is just being deleted. The lock is deliberately held
    /// across await points.
    pub(crate) removing: Arc<AsyncMutex<()>>,
    pub(crate) collect: mpsc::Sender<oneshot::Sender<()>>,
    closed: Arc<AtomicBool>,
}

impl ImageStore {
    /// Opens the images in the folders of this configuration, and deletes content without a record.
    pub(crate) async fn open(mut config: ImageConfig, gate: Gate) -> Result<Self> {
        // Users and other programs may add files to the folder of images, so its permissions are set only when it is created.
        make_folder(&mut config.folder, private_files::own_folder)?;
        make_folder(&mut config.images, private_files::create_folder)?;
        let path = config.folder.join(RECORDS);
        check_not_lost(&path, &config.folder.join(CONTENTS))?;
        let records = tokio::task::spawn_blocking(move || Records::open(&path)).await;
        let records = records.map_err(|_| Status::unavailable("the daemon is stopping"))??;
        let folder_id = id_of(&config.folder.join(RECORDS));
        let folder_id =
            folder_id.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let root = config.folder.join(CONTENTS);
        // The store creates its files with the permissions that the umask leaves. The folder keeps other users away from them.
        private_files::own_folder(&root).map_err(|error| not_made(&root, &error))?;
        let paths = PathOptions::new(&root);
        clear(&paths.temp_path);
        let in_use = InUse::default();
        let closed = Arc::new(AtomicBool::new(false));
        let (collect, collected) = mpsc::channel(1);
        let mut options = Options::new(&root);
        // Store all content in files, so that machines can use it.
        options.inline = InlineOptions {
            max_data_inlined: 0,
            ..InlineOptions::default()
        };
        options.gc = Some(collector(
            collected,
            records.clone(),
            in_use.clone(),
            Arc::clone(&closed),
        ));
        // The store would panic when it reads a damaged index, and does not state the format.
        let index = root.join(INDEX);
        let checked = index.clone();
        let checked =
            blocking(move || database::open_in(&checked, folder_id.as_deref(), |_| Ok(())));
        drop(checked.await??);
        let store = FsStore::load_with_opts(index, options);
        let store = store.await.map_err(|error| {
            Status::unavailable(format!(
                "the contents of images in {} cannot be opened: {error:#}",
                root.display()
            ))
        })?;
        let storage = Self(Arc::new(Inner {
            config,
            records,
            store,
            paths,
            gate,
            in_use,
            reads: Places::new(MAX_READS),
            verdicts: Mutex::default(),
            verifying: Default::default(),
            mending: AsyncMutex::default(),
            obstacles: Mutex::default(),
            upkeep: OnceLock::new(),
            removing: Arc::default(),
            collect,
            closed,
        }));

        let deletion_lock = storage.lock_deletion().await;
        storage.collect(&deletion_lock).await?;
        drop(deletion_lock);
        let upkeep = tokio::spawn(storage.clone().keep_up());
        let _ = storage.0.upkeep.set(upkeep.abort_handle());
        Ok(storage)
    }

    pub(crate) fn config(&self) -> &ImageConfig {
        &self.0.config
    }

    pub(crate) fn records(&self) -> &Records {
        &self.0.records
    }

    pub(crate) fn store(&self) -> &FsStore {
        &self.0.store
    }

    /// Returns the users of each image, as far as they are known.
    pub(crate) fn used(&self) -> BTreeMap<String, Vec<String>> {
        let mut used: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (hash, by) in (self.0.config.users)().into_iter().flatten() {
            used.entry(hash).or_default().push(by);
        }
        used
    }

    /// Checks that an image is not in use.
    ///
    /// # Errors
    ///
    /// Returns `FAILED_PRECONDITION` with the users of the image.
    pub(crate) fn check_unused(&self, name: &str, hash: &Word) -> Result<()> {
        if (self.0.config.users)().is_none() {
            return Err(Status::failed_precondition(
                "the users of images are not known yet: try again when the node has started",
            ));
        }
        if let Some(users) = self.used().get(&hex(hash)) {
            return Err(Status::failed_precondition(format!(
                "the image {name} is used by {}: remove these users first",
                users.join(", ")
            )));
        }
        if self.is_held(hash) || self.0.in_use.was_requested(hash) {
            return Err(Status::failed_precondition(format!(
                "the image {name} is being transferred or about to be used: try again in a minute"
            )));
        }
        Ok(())
    }

    /// Returns the path of an image's content if it is complete and unmodified. Accesses files.
    pub(crate) fn file(&self, hash: &Word) -> Result<PathBuf> {
        let known = self.0.records.known();
        let text = hex(hash);
        let blob = known.blobs.get(hash).ok_or_else(|| {
            Status::not_found(format!("there is no image {text}: get it, or share it"))
        })?;
        if blob.here != Here::All {
            return Err(Status::failed_precondition(format!(
                "the image {text} is not complete on this node: get it first"
            )));
        }
        if blob.files.is_empty() {
            return match self.is_damaged(hash, blob) {
                false => Ok(self.data_path(hash)),
                true => Err(Status::data_loss(format!(
                    "the image {text} is damaged or gone on this node: get it or share it again"
                ))),
            };
        }
        let (_, path) = self.intact(&blob.files).ok_or_else(|| {
            Status::failed_precondition(format!(
                "the file of the image {text} is not what was shared: share it again"
            ))
        })?;
        Ok(path)
    }

    /// Like [`file`](Self::file), but verifies the image first. Also protects it for a while, so that the caller can start to use it.
    pub(crate) async fn request(&self, hash: Word) -> Result<PathBuf> {
        if !self.is_ready(hash).await? {
            self.mend(hash).await;
        }
        self.verify(hash).await?;
        let deletion_lock = self.lock_deletion().await;
        let storage = self.clone();
        let file = blocking(move || storage.file(&hash)).await??;
        self.0.in_use.request(hash);
        drop(deletion_lock);
        Ok(file)
    }

    /// Returns whether content is available. Accesses files.
    pub(crate) fn state_of(&self, hash: &Word, blob: &Blob) -> ImageState {
        match blob.here {
            Here::All
                if blob.files.is_empty() && !self.is_damaged(hash, blob)
                    || self.intact(&blob.files).is_some() =>
            {
                ImageState::Ready
            }
            Here::All => ImageState::Changed,
            Here::Some => ImageState::Partial,
            _ => ImageState::Evicted,
        }
    }

    /// Returns the first of the shared files with this content that exists. Missing files are ignored while another
    /// file exists. If any of the existing files was modified, the result is `None`, because the store may read that
    /// file.
    fn intact<'a>(&self, files: &'a [Shared]) -> Option<(&'a Shared, PathBuf)> {
        let images = &self.0.config.images;
        let is_there = |shared: &&Shared| {
            let found = fs::symlink_metadata(images.join(&shared.file));
            !found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let mut there = files.iter().filter(is_there).map(|shared| {
            let path = disk::find(images, &shared.file).ok()?;
            let stamp = Stamp::of(&path).ok()?;
            (stamp == shared.stamp).then_some((shared, path))
        });
        let first = there.next()??;
        there.all(|it| it.is_some()).then_some(first)
    }

    /// Returns whether content is complete and unmodified.
    pub(crate) async fn is_ready(&self, hash: Word) -> Result<bool> {
        let storage = self.clone();
        blocking(move || {
            let known = storage.0.records.known();
            let blob = known.blobs.get(&hash);
            blob.is_some_and(|blob| storage.state_of(&hash, blob) == ImageState::Ready)
        })
        .await
    }

    /// Returns the public state of an image. Accesses files.
    pub(crate) fn view(
        &self,
        name: &str,
        record: &Name,
        blob: Option<&Blob>,
        used: &BTreeMap<String, Vec<String>>,
    ) -> Image {
        let hash = record.hash();
        let state = blob.map_or(ImageState::Evicted, |blob| self.state_of(&hash, blob));
        let size_bytes = blob.map_or(0, |blob| blob.size_bytes);
        let files = blob.map_or(&[][..], |blob| &blob.files);
        let intact = self.intact(files).map(|(shared, _)| shared);
        Image {
            name: name.to_owned(),
            hash: hex(&hash),
            size_bytes,
            format: record.format,
            state,
            here_bytes: match state {
                ImageState::Ready => size_bytes,
                ImageState::Partial => self.on_disk(&hash).min(size_bytes),
                _ => 0,
            },
            file: intact
                .or_else(|| files.first())
                .or(record.source.as_ref())
                .map_or_else(String::new, |shared| shared.file.clone()),
            readers: record.readers.clone(),
            used_by: used.get(&hex(&hash)).cloned().unwrap_or_default(),
            created_at: Some(record.created_at),
            used_at: blob.map(|blob| blob.used_at),
        }
    }

    /// Syncs the received data of an image to disk. Returns whether the data is in the folder of fetched images.
    ///
    /// # Errors
    ///
    /// Returns `DATA_LOSS` if the sync fails. Some data may then be lost. The operating system reports this only
    /// once: the store and later syncs treat the data as written.
    pub(crate) async fn sync(&self, hash: Word) -> Result<bool> {
        let storage = self.clone();
        let synced = blocking(move || {
            let outboard = storage.0.paths.outboard_path(&Hash::from_bytes(hash));
            let sync = |path| match fs::File::open(path).and_then(|file| file.sync_all()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                synced => synced.map(|()| true),
            };
            sync(outboard)?;
            sync(storage.data_path(&hash))
        });
        synced.await?.map_err(|error| {
            Status::data_loss(format!(
                "the data of an image cannot be written to disk and must be fetched again: {error}"
            ))
        })
    }

    /// Ends the work in the background, which keeps the store open.
    pub(crate) fn end_upkeep(&self) {
        if let Some(upkeep) = self.0.upkeep.get() {
            upkeep.abort();
        }
    }

    /// Closes the store and the records. The folder can then be opened again.
    pub(crate) async fn close(&self) {
        self.end_upkeep();
        let shut = self.0.store.shutdown().await;
        if let Err(error) = &shut {
            tracing::warn!(error = %OneLine(&error), "the store of images was not closed cleanly");
        }
        self.0.closed.store(shut.is_ok(), Ordering::SeqCst);
        self.0.records.close().await;
    }

    /// Returns the path for the content of a fetched image.
    pub(crate) fn data_path(&self, hash: &Word) -> PathBuf {
        self.0.paths.data_path(&Hash::from_bytes(*hash))
    }

    /// Returns the disk space of a fetched image in bytes.
    pub(crate) fn on_disk(&self, hash: &Word) -> u64 {
        fs::metadata(self.data_path(hash)).map_or(0, |found| found.blocks() * 512)
    }
}

impl fmt::Debug for ImageStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shelf")
            .field("config", &self.0.config)
            .finish_non_exhaustive()
    }
}

/// Runs a function that accesses files on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let ran = tokio::task::spawn_blocking(run).await;
    ran.map_err(|error| Status::internal(format!("a file operation has failed: {error}")))
}

/// Returns the current time for records.
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// Creates a folder with `create`, and makes its path absolute.
fn make_folder(folder: &mut PathBuf, create: impl Fn(&Path) -> io::Result<()>) -> Result<()> {
    let path = create(folder).and_then(|()| folder.canonicalize());
    *folder = path.map_err(|error| not_made(folder, &error))?;
    Ok(())
}

/// Checks that there are no contents without records. The store would delete these contents.
fn check_not_lost(records: &Path, contents: &Path) -> Result<()> {
    let data = PathOptions::new(contents).data_path;
    let is_empty = fs::read_dir(data).map_or(true, |mut files| files.next().is_none());
    // If the existence is unknown, opening the file reports the reason.
    if is_empty || records.try_exists().unwrap_or(true) {
        return Ok(());
    }
    let (records, contents) = (records.display(), contents.display());
    Err(Status::data_loss(format!(
        "{records} is missing, but {contents} contains images: restore the file from a backup, or move {contents} away to start without images; nothing was changed"
    )))
}

fn not_made(folder: &Path, error: &io::Error) -> Status {
    let folder = folder.display();
    Status::failed_precondition(format!("the folder {folder} cannot be made: {error}"))
}

pub(crate) fn clear(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        // The file may already be gone.
        let _ = fs::remove_file(entry.path());
    }
}

/// Maximum number of files that are read completely at the same time.
const MAX_READS: usize = 2;
const RECORDS: &str = "images.redb";
const CONTENTS: &str = "contents";
/// Index of the contents, which the store writes.
const INDEX: &str = "blobs.db";

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn other_users_cannot_access_the_images_of_a_node() {
        let root = std::env::temp_dir().join(format!("blixard-own-{}", std::process::id()));
        let (folder, images) = (root.join("node"), root.join("images"));
        let mut config = ImageConfig::new(&root);
        config.folder = folder.clone();
        // An earlier release has created the first folder, and another program the second one.
        for folder in [&folder, &images] {
            fs::create_dir_all(folder).unwrap();
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let storage = ImageStore::open(config, Gate::default()).await.unwrap();
        for (path, expected) in [
            (folder.clone(), 0o700),
            (folder.join(RECORDS), 0o600),
            (folder.join(CONTENTS), 0o700),
            (images, 0o755),
        ] {
            let found = fs::metadata(&path).unwrap().mode() & 0o777;
            assert_eq!(found, expected, "{}", path.display());
        }
        storage.close().await;
        fs::remove_dir_all(root).unwrap();
    }
}
