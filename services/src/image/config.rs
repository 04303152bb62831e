//! [`ImageConfig`]: folders, disk space limits and access rules of an [`ImageHost`](super::ImageHost).

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

#[cfg(feature = "auth")]
use blixard_rpc::{Peer, schema::MethodDescriptor};

use super::{messages::Provider, validate::Word};
#[cfg(feature = "auth")]
use crate::auth::Access;
use crate::trash::Trash;

/// Configuration of an [`ImageHost`](super::ImageHost): folders, disk space limits and access rules.
#[derive(Clone)]
pub struct ImageConfig {
    /// Folder for the records and for fetched images.
    pub folder: PathBuf,
    /// Folder with the files that may be shared.
    pub images: PathBuf,
    /// Maximum disk space for fetched images, in bytes. To stay below it, the node deletes the least recently used
    /// images of which another node has a verified copy. The default is 64 GiB.
    pub max_cached_bytes: u64,
    /// Disk space that is left free, in bytes. The default is 1 GiB.
    pub keep_free_bytes: u64,
    pub(super) may: Option<ReaderCheck>,
    pub(super) users: Users,
    /// Nodes from which images may be fetched.
    providers: Vec<Provider>,
    pub(super) trash: Trash,
    pub(super) members: Members,
    pub(super) relays: Vec<String>,
    any_provider: bool,
}

pub(super) type Members = Arc<dyn Fn() -> Vec<Provider> + Send + Sync>;
pub(super) type ReaderCheck = Arc<dyn Fn(&Word) -> bool + Send + Sync>;
/// Returns the users of images as pairs of hash and user, or `None` if they are not known yet.
pub(super) type Users = Arc<dyn Fn() -> Option<Vec<(String, String)>> + Send + Sync>;

impl ImageConfig {
    /// Creates a configuration with the default limits. Records and fetched images are stored in the folder `cache`
    /// below `data`, and files are shared from the folder `images` below `data`, which also contains the images of
    /// the machines.
    ///
    /// By default, an image can be fetched only by the nodes in its own list of readers. Call
    /// [`readers`](Self::readers) or [`access`](Self::access) to allow other nodes.
    pub fn new(data: impl AsRef<Path>) -> Self {
        Self {
            folder: data.as_ref().join("cache"),
            images: data.as_ref().join("images"),
            max_cached_bytes: 64 << 30,
            keep_free_bytes: 1 << 30,
            may: None,
            users: Arc::new(|| Some(Vec::new())),
            providers: Vec::new(),
            trash: Trash::new(data),
            members: Arc::new(Vec::new),
            relays: Vec::new(),
            any_provider: false,
        }
    }

    /// Sets which nodes may fetch images, by their keys. If an image has its own list of readers, a node must also be
    /// in that list.
    #[must_use]
    pub fn readers(mut self, may: impl Fn(&[u8; 32]) -> bool + Send + Sync + 'static) -> Self {
        self.may = Some(Arc::new(may));
        self
    }

    /// Allows nodes to fetch images if their key has the role that the method `Locate` requires, which is
    /// [`Role::Node`](crate::auth::Role).
    #[cfg(feature = "auth")]
    #[must_use]
    pub fn access(self, access: &Access) -> Self {
        let access = access.clone();
        let locate: Option<&MethodDescriptor> = super::api::ImagesService::descriptor()
            .methods
            .iter()
            .find(|method| method.path.ends_with("/Locate"));
        let path = locate.map_or("", |method| method.path);
        self.readers(move |key| access.check(&Peer::Key(*key), path).is_ok())
    }

    /// Adds nodes from which `Get` may fetch images. Callers select them by their keys, and the addresses come from this configuration.
    /// Without addresses and relay, the endpoint looks them up by the key. An unknown provider, address or relay is refused.
    /// By default there are none.
    #[must_use]
    pub fn providers(mut self, providers: impl IntoIterator<Item = Provider>) -> Self {
        self.providers.extend(providers);
        self
    }

    /// Sets a function that returns further [`providers`](Self::providers) which change at run time,
    /// such as the members of a cluster.
    #[must_use]
    pub fn members(mut self, members: impl Fn() -> Vec<Provider> + Send + Sync + 'static) -> Self {
        self.members = Arc::new(members);
        self
    }

    /// Adds URLs of relays that callers may name for every one of the [`providers`](Self::providers), in addition to its own relay.
    #[must_use]
    pub fn relays(mut self, relays: impl IntoIterator<Item = String>) -> Self {
        self.relays.extend(relays);
        self
    }

    /// Allows callers of `Get` to name any node and address. Callers can then make this node
    /// connect to every address that it can reach.
    #[must_use]
    pub const fn any_provider(mut self) -> Self {
        self.any_provider = true;
        self
    }

    /// Returns the nodes from which images may be fetched, or `None` if callers may name any node and address.
    pub(super) fn limited_providers(&self) -> Option<&[Provider]> {
        (!self.any_provider).then_some(&self.providers)
    }

    /// Sets the area that keeps removed images. The default is the folder `trash` below the data folder.
    #[must_use]
    pub fn trash(mut self, trash: Trash) -> Self {
        self.trash = trash;
        self
    }

    /// Sets a function that returns the images in use, as pairs of hash and user. Images in use are not deleted. As
    /// long as the function returns `None`, because the users are not known yet, no image is deleted.
    #[must_use]
    pub fn users(
        mut self,
        users: impl Fn() -> Option<Vec<(String, String)>> + Send + Sync + 'static,
    ) -> Self {
        self.users = Arc::new(users);
        self
    }
}

impl fmt::Debug for ImageConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageConfig")
            .field("folder", &self.folder)
            .field("images", &self.images)
            .field("max_cached_bytes", &self.max_cached_bytes)
            .field("keep_free_bytes", &self.keep_free_bytes)
            .finish_non_exhaustive()
    }
}
