//! Messages of `blixard.image.v1`.

use std::time::{Duration, SystemTime};

use blixard_rpc::message;
use bytes::Bytes;

/// State of an image on a node.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// Name of the image on this node.
    pub name: String,
    /// BLAKE3 hash of the content, as 64 lowercase hexadecimal digits. It is the same on every node.
    pub hash: String,
    /// Size of the image in bytes.
    pub size_bytes: u64,
    /// Format of the image, as given by the caller that shared or fetched it. The node does not detect formats.
    pub format: ImageFormat,
    /// Whether the image is available on this node.
    pub state: ImageState,
    /// Number of bytes of the image that are stored on this node.
    pub here_bytes: u64,
    /// Path of the file from which the image was shared, relative to the node's image folder. Empty if the image was fetched.
    pub file: String,
    /// Keys of the nodes that may fetch the image, as 64 lowercase hexadecimal digits each. If empty, every node with
    /// access to this node may fetch it.
    pub readers: Vec<String>,
    /// Users of the image, such as machines.
    pub used_by: Vec<String>,
    /// Time at which the name was created on this node.
    pub created_at: Option<SystemTime>,
    /// Time at which the image was last used.
    pub used_at: Option<SystemTime>,
}

/// Format of an image.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImageFormat {
    /// The format was not set. Requests with this value are rejected.
    #[default]
    Unspecified = 0,
    /// Raw content of the disk.
    Raw = 1,
    /// QEMU's qcow2 format, without backing file, external data file or encryption.
    Qcow2 = 2,
    /// A format that this version does not know.
    #[unknown]
    Other(i32),
}

/// Availability of an image on a node.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImageState {
    /// The state was not set.
    #[default]
    Unspecified = 0,
    /// The image is complete and unmodified.
    Ready = 1,
    /// The image is partly available. Calling `Get` again resumes the transfer.
    Partial = 2,
    /// The image was deleted from the cache to free space. Calling `Get` fetches it again.
    Evicted = 3,
    /// The node's copy is damaged or gone. Sharing or fetching the image again repairs it.
    Changed = 4,
    /// A state that this version does not know.
    #[unknown]
    Other(i32),
}

/// Node that provides images.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provider {
    /// Public key of the node, as 64 lowercase hexadecimal digits.
    pub key: String,
    /// IP addresses and ports of the node. If empty, the addresses are looked up by the key. A node with configured providers uses their
    /// configured addresses, and refuses others.
    pub addresses: Vec<String>,
    /// URL of the node's relay. Empty if it has none.
    pub relay: String,
}

/// Progress of sharing or fetching an image.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of bytes that are done.
    pub done_bytes: u64,
    /// Total number of bytes. Zero if it is not known yet.
    pub total_bytes: u64,
    /// Current speed.
    pub bytes_per_second: u64,
    /// State of each provider that the image is fetched from.
    pub sources: Vec<Source>,
}

/// State of a provider during a transfer.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// Public key of the provider, as 64 lowercase hexadecimal digits.
    pub key: String,
    /// Number of bytes received from this provider since the call was started.
    pub received_bytes: u64,
    /// State of the provider.
    pub state: SourceState,
    /// Reason why the provider does not send data. Empty if it does.
    pub message: String,
}

/// State of a provider during a transfer.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceState {
    /// The node has not connected to the provider yet.
    #[default]
    Unspecified = 0,
    /// The provider sends data.
    Giving = 1,
    /// The provider does not respond. The node tries again later.
    Silent = 2,
    /// The provider refuses access or does not have the image.
    Refused = 3,
    /// The provider has sent wrong data. The node does not use it again for this transfer.
    Lied = 4,
    /// A state that this version does not know.
    #[unknown]
    Other(i32),
}

/// Message of the stream returned by `Share`.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareResponse {
    /// Event of the stream.
    pub event: ShareEvent,
}

/// Event while an image is being shared.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareEvent {
    /// The file is being read.
    Progress(Progress),
    /// The image is shared. This is the last event.
    Done(Done),
    /// An event that this version does not know.
    #[unknown]
    Unknown,
}

/// Message of the stream returned by `Get`.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetResponse {
    /// Event of the stream.
    pub event: GetEvent,
}

/// Event while an image is being fetched.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GetEvent {
    /// The image is being transferred.
    Progress(Progress),
    /// The image is complete. This is the last event.
    Done(Done),
    /// An event that this version does not know.
    #[unknown]
    Unknown,
}

/// Result of a successful call.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// State of the image after the call.
    pub image: Image,
    /// Whether the call changed anything.
    pub changed: bool,
    /// Duration of the call.
    pub took: Option<Duration>,
}

/// Response with the state of an image.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribeResponse {
    /// State of the image.
    pub image: Image,
}

/// Page of a list of images.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListResponse {
    /// Images of this page, sorted by name.
    pub images: Vec<Image>,
    /// Value of `page` for the next page. Empty on the last page.
    pub next_page: String,
    /// Disk space used by fetched images, in bytes.
    pub cached_bytes: u64,
    /// Maximum disk space for fetched images, in bytes.
    pub max_cached_bytes: u64,
}

/// Response to a request to remove an image.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoveResponse {
    /// Whether the name existed.
    pub changed: bool,
}

/// Parts of an image that a node has, and other nodes that have parts of it.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocateResponse {
    /// Size of the image in bytes. Zero if this node does not know it.
    pub size_bytes: u64,
    /// Whether this node has the complete image.
    pub complete: bool,
    /// Size of a piece in bytes. Set only if the image is incomplete.
    pub piece_bytes: u64,
    /// Bit set of the pieces that this node has. The first piece is the lowest bit of the first byte. Set only if the
    /// image is incomplete.
    pub pieces: Bytes,
    /// Keys of the nodes that may fetch the image, as 64 lowercase hexadecimal digits each. If empty, there is no
    /// restriction. A node that fetches the image applies the same restriction.
    pub readers: Vec<String>,
    /// Other nodes that have parts of the image or are fetching it.
    pub others: Vec<Provider>,
    /// Bit set of the pieces that this node is fetching, in the same form as `pieces`. Set only if the image is
    /// incomplete.
    pub coming: Bytes,
}

/// Confirmation that a node has a verified copy of an image.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VouchResponse {}
