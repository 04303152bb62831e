//! Declares the service trait of `blixard.image.v1.ImageService`.

use blixard_rpc::{Context, Result, Status, Streaming, iroh_service};

use super::messages::{
    DescribeResponse, GetResponse, ImageFormat, ListResponse, LocateResponse, Provider,
    RemoveResponse, ShareResponse, VouchResponse,
};

/// Manages the disk images of a node and transfers images between nodes.
///
/// An image is identified by the BLAKE3 hash of its content. On each node, images have names, and each name refers to
/// one hash. The content of an image never changes: different content is a different image. Acknowledged changes
/// survive a crash of the node's daemon. All methods are idempotent: repeating a call succeeds, with `changed` set to
/// `false`.
#[iroh_service(package = "blixard.image.v1", name = "ImageService")]
pub trait Images {
    /// Copies a file in the node's image folder into the node's store, as an image with this name. Later
    /// changes of the file do not affect the image.
    ///
    /// `file` is a path relative to the image folder. If `readers` is not empty, only the nodes with these keys may fetch
    /// the image.
    ///
    /// The stream reports the progress and ends with `Done`. If the call is
    /// cancelled before that, nothing is shared. Fails with `ALREADY_EXISTS` if the name refers to other content on this node or on
    /// another member that answers. A name has 1 to 63 characters of `a-z`, `0-9`, `.`, `_` and `-`, and starts and ends with a letter or
    /// digit.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn share(
        &self,
        name: String,
        file: String,
        format: ImageFormat,
        readers: Vec<String>,
    ) -> Result<Streaming<ShareResponse>>;

    /// Fetches the image with this hash and stores it under this name. The node fetches from the given providers and
    /// from other providers that they know.
    ///
    /// All received data is verified. If a provider fails, refuses or sends wrong data, the node continues with the
    /// others. The stream reports the progress and ends with `Done`. The transfer continues for as long as at least
    /// one caller waits for it. If it fails, is cancelled or is interrupted by a crash, the received data is kept,
    /// and the same call resumes the transfer. The data is deleted only if it is not a valid image or if the disk is
    /// full.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn get(
        &self,
        name: String,
        hash: String,
        format: ImageFormat,
        providers: Vec<Provider>,
    ) -> Result<Streaming<GetResponse>>;

    /// Returns the state of an image.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn describe(&self, #[tag(1)] name: String) -> Result<DescribeResponse>;

    /// Returns the images, sorted by name, in pages of at most 200. For the first page, `page` is empty. For the next
    /// page, pass `next_page` of the previous response.
    #[rpc(idempotent)]
    async fn list(&self, #[tag(1)] page: String) -> Result<ListResponse>;

    /// Removes a name. If no other name refers to the image, its content moves to the
    /// trash. The file from which it was shared stays.
    ///
    /// Fails with `FAILED_PRECONDITION` if the image is in use or being transferred. If `if_hash` is set, the call
    /// fails with `ABORTED` if the name refers to another hash.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn remove(&self, name: String, if_hash: String) -> Result<RemoveResponse>;

    /// Returns the parts of an image that this node has, and other nodes that have parts of it. The stream delivers a
    /// new message whenever this information changes. Nodes use this method to find each other while they fetch an
    /// image.
    ///
    /// Fails with `PERMISSION_DENIED` if the caller may not fetch the image. If the caller sets `getting` to its own
    /// addresses, the node tells other callers about it, until ten minutes after the caller has disconnected.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn locate(
        &self,
        cx: &Context,
        hash: String,
        getting: Option<Provider>,
    ) -> Result<Streaming<LocateResponse>>;

    /// For nodes only: verifies this node's copy of an image, and promises not to evict it for a minute.
    /// The caller may then delete its own copy.
    #[rpc(idempotent, deadline = "10m", max_message = "64 KiB")]
    async fn vouch(&self, cx: &Context, #[tag(1)] hash: String) -> Result<VouchResponse> {
        let _ = (cx, hash);
        Err(Status::unimplemented(
            "this node does not verify its images for others",
        ))
    }
}
