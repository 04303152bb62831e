//! [`ImageHost`]: stores and provides the images of a node.
//!
//! ```text
//! Share                 -> copies the file                                                  -> storage: records in redb, content in iroh-blobs
//! Get                   -> one `Job` per image -> `Fetch`, with requests from `Plan` -> storage
//! Locate                -> which pieces this node and other nodes have
//! requests for content  -> `Gate`: may this key fetch this image?                -> storage
//! ```

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Instant,
};

use blixard_rpc::{Result, Status};
use iroh::{
    Endpoint,
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler},
};
use iroh_blobs::BlobsProtocol;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    config::ImageConfig,
    gate::{Gate, MayFetch},
    holders::Holders,
    messages::{Done, Image, Provider},
    permissions::Permissions,
    storage::{ImageStore, Known, Stamp, blocking},
    transfer::{Job, Net, Providers},
    validate::{self, Word},
};

/// Images of a node: shares them with other nodes and fetches images from them. Clones share the same state.
///
/// Other nodes can fetch images only if the [`protocol`](Self::protocol) is registered at the endpoint that was
/// passed to [`open`](Self::open).
#[derive(Clone)]
pub struct ImageHost(pub(super) Arc<Inner>);

/// Protocol handler for image content. Unlike `BlobsProtocol`, it does not close the store when the endpoint shuts
/// down: [`ImageHost::close`] does that.
#[derive(Clone, Debug)]
struct Contents(BlobsProtocol);

impl ProtocolHandler for Contents {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        self.0.accept(connection).await
    }
}

pub(super) struct Inner {
    pub(super) storage: ImageStore,
    pub(super) net: Net,
    protocol: BlobsProtocol,
    _gate: AbortOnDropHandle<()>,
    pub(super) may: Permissions,
    /// Running transfers.
    jobs: Mutex<BTreeMap<Word, Weak<Job>>>,
    pub(super) holders: Mutex<Holders>,
    /// Notified whenever there may be new information for nodes that have called `Locate`.
    pub(super) news: watch::Sender<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.storage.end_upkeep();
    }
}

impl ImageHost {
    /// Opens the images in the folders of `config`. They are fetched and provided through `endpoint`.
    ///
    /// # Errors
    ///
    /// Returns an error if the records or the content cannot be opened, for example because another daemon uses the
    /// same folder, or if a configured provider is invalid.
    pub async fn open(config: ImageConfig, endpoint: Endpoint) -> Result<Self> {
        let providers = config.limited_providers();
        let providers = providers.map(|known| Providers::new(known, &config.relays));
        let providers = providers
            .transpose()?
            .map(|it| it.with_members(Arc::clone(&config.members)));
        let net = Net::new(endpoint, providers);
        let gate = Gate::default();
        let storage = ImageStore::open(config, gate.clone()).await?;
        let may = Permissions {
            storage: storage.clone(),
        };
        let asked = may.clone();
        let may_fetch: MayFetch = Arc::new(move |key, hash| asked.fetch(key, hash).is_ok());
        let (events, guard) = gate.begin(may_fetch);
        let protocol = BlobsProtocol::new(storage.store(), Some(events));
        Ok(Self(Arc::new(Inner {
            storage,
            net,
            protocol,
            _gate: guard,
            may,
            jobs: Mutex::default(),
            holders: Mutex::default(),
            news: watch::Sender::new(()),
        })))
    }

    /// Returns the protocol handler that provides content to other nodes. Register it at the endpoint under
    /// [`ALPN`](super::ALPN).
    #[must_use]
    pub fn protocol(&self) -> impl ProtocolHandler + Clone + use<> {
        Contents(self.0.protocol.clone())
    }

    /// Returns the key and the addresses of this node, for other nodes to fetch images from it.
    #[must_use]
    pub fn provider(&self) -> Provider {
        validate::provider(&self.0.net.endpoint.addr())
    }

    /// Returns the path of the file with the content of an image. The file must not be modified.
    ///
    /// The file is kept for at least one minute, and for as long as the function set by [`users`](ImageConfig::users)
    /// returns its hash.
    ///
    /// # Errors
    ///
    /// Returns an error if the image is incomplete, or if its content does not match its hash. The node
    /// reads the whole content unless it has done so within an hour, and the file has not changed since.
    pub async fn file(&self, hash: &str) -> Result<PathBuf> {
        let hash = validate::hash(hash)?;
        let file = self.0.storage.request(hash).await?;
        let edit = move |known: &mut Known| {
            let used_at = known.time_of_use();
            if let Some(blob) = known.blobs.get_mut(&hash) {
                blob.used_at = used_at;
            }
            Ok(())
        };
        // The time only affects the order of eviction, so a full disk must not prevent the use of the image.
        if let Err(status) = self.0.storage.records().change(edit).await {
            tracing::warn!(%status, "the last use of an image could not be recorded");
        }
        Ok(file)
    }

    /// Returns whether a file in the image folder is the content of an image, and must not be modified.
    /// That applies only to a file that was shared in place, until the node has copied it.
    #[must_use]
    pub fn shares(&self, file: &Path) -> bool {
        let (known, images) = (
            self.0.storage.records().known(),
            &self.0.storage.config().images,
        );
        let (mut files, now) = (
            known.blobs.values().flat_map(|blob| &blob.files),
            Stamp::of(file).ok(),
        );
        files.any(|it| Some(it.stamp) == now || images.join(&it.file) == file)
    }

    /// Describes each image that is damaged or missing, or that the node has no room to copy.
    ///
    /// # Errors
    ///
    /// Fails if the daemon is stopping.
    pub async fn survey(&self) -> Result<Vec<String>> {
        let storage = self.0.storage.clone();
        blocking(move || storage.problems()).await
    }

    /// Returns an image from the trash, under its former name or under `name`. Returns that name.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` without such an item, and `ALREADY_EXISTS` if the name refers to other content.
    pub async fn bring_back(&self, id: &str, name: Option<String>) -> Result<String> {
        let (trash, id) = (self.0.storage.config().trash.clone(), id.to_owned());
        let item = blocking(move || trash.find_whole(&id)).await??;
        let name = name.unwrap_or_else(|| item.label.name.clone());
        validate::name(&name)?;
        self.check_name(&name, &super::storage::name_in(&item)?.hash())
            .await?;
        self.0
            .storage
            .bring_back(item, name.clone())
            .await
            .map(|()| name)
    }

    /// Returns the files of an item that contains an image, for a backup: the content of its file `item`,
    /// and its file `content`. In the trash of a node, the item returns as soon as a machine needs it.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`file`](Self::file).
    pub async fn back_up(&self, hash: &str) -> Result<(Vec<u8>, PathBuf)> {
        let word = validate::hash(hash)?;
        self.0.storage.verify_again(word).await?;
        let (file, known) = (self.file(hash).await?, self.0.storage.records().known());
        let (name, record) = known.names_of(&word).next().ok_or_else(|| missing(hash))?;
        let label = super::storage::label_of(name, record, "it is from a backup")?;
        Ok((crate::database::encode(&label)?.into(), file))
    }

    /// Ends all transfers and closes the store. The folder can then be opened again.
    pub async fn close(&self) {
        let jobs: Vec<Arc<Job>> = self.jobs().values().filter_map(Weak::upgrade).collect();
        for job in jobs {
            job.end();
        }
        self.0.storage.close().await;
    }

    pub(super) fn jobs(&self) -> MutexGuard<'_, BTreeMap<Word, Weak<Job>>> {
        self.0.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn image(&self, name: String) -> Result<Image> {
        let host = self.clone();
        blocking(move || {
            let known = host.0.storage.records().known();
            let record = known.names.get(&name).ok_or_else(|| missing(&name))?;
            let blob = known.blobs.get(&record.hash());
            Ok(host
                .0
                .storage
                .view(&name, record, blob, &host.0.storage.used()))
        })
        .await?
    }

    pub(super) async fn done(&self, name: String, changed: bool, begun: Instant) -> Result<Done> {
        Ok(Done {
            image: self.image(name).await?,
            changed,
            took: Some(begun.elapsed()),
        })
    }
}

fn missing(name: &str) -> Status {
    Status::not_found(format!("there is no image {name}: get it, or share it"))
}

impl fmt::Debug for ImageHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageHost")
            .field("shelf", &self.0.storage)
            .finish_non_exhaustive()
    }
}
