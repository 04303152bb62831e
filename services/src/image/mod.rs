//! `blixard.image.v1.ImageService`: stores the disk images of a node and transfers images between nodes. Images are
//! identified by the BLAKE3 hash of their content.
//!
//! The service trait [`Images`], its client and its messages are always available. With the feature `image-host`, a
//! node can store images: `ImageHost` copies shared files into its store, fetches images from many nodes at once, and keeps
//! fetched images in a cache of limited size.
//!
//! ```no_run
//! # #[cfg(all(feature = "image-host", unix))]
//! # async fn run(endpoint: iroh::Endpoint) -> blixard_rpc::Result<()> {
//! use blixard_rpc::{Router, transport::iroh::{ALPN, IrohServer}};
//! use blixard_services::image::{self, ImageConfig, ImageHost};
//!
//! // Only the node with this key may fetch images. See `ImageConfig::access` for roles from a file.
//! let config = ImageConfig::new("/var/lib/blixard").readers(|key| key == &[7; 32]);
//! let images = ImageHost::open(config, endpoint.clone()).await?;
//! let node = iroh::protocol::Router::builder(endpoint)
//!     .accept(ALPN, IrohServer::new(Router::new().add(images.server()))) // calls
//!     .accept(image::ALPN, images.protocol()) // content of images
//!     .spawn();
//! # drop(node);
//! # Ok(())
//! # }
//! ```
//!
//! Acknowledged changes are on disk. `ImageConfig` sets the folders, the size of the cache, and the nodes that may fetch images.

mod api;
#[cfg(all(feature = "image-host", unix))]
mod config;
#[cfg(all(feature = "image-host", unix))]
mod copies;
#[cfg(all(feature = "image-host", unix))]
mod gate;
#[cfg(all(feature = "image-host", unix))]
mod get;
#[cfg(all(feature = "image-host", unix))]
mod holders;
#[cfg(all(feature = "image-host", unix))]
mod host;
#[cfg(all(feature = "image-host", unix))]
mod locate;
mod messages;
#[cfg(all(feature = "image-host", unix))]
mod permissions;
#[cfg(all(feature = "image-host", unix))]
mod service;
#[cfg(all(feature = "image-host", unix))]
mod share;
#[cfg(all(feature = "image-host", unix))]
mod storage;
#[cfg(all(feature = "image-host", unix))]
mod transfer;
#[cfg(all(feature = "image-host", unix))]
mod validate;

pub use api::{Images, ImagesClient, ImagesServer, ImagesService};
#[cfg(all(feature = "image-host", unix))]
pub use config::ImageConfig;
#[cfg(all(feature = "image-host", unix))]
pub use host::ImageHost;
#[cfg(all(feature = "image-host", unix))]
pub use iroh_blobs::ALPN;
pub use messages::{
    DescribeResponse, Done, GetEvent, GetResponse, Image, ImageFormat, ImageState, ListResponse,
    LocateResponse, Progress, Provider, RemoveResponse, ShareEvent, ShareResponse, Source,
    SourceState, VouchResponse,
};
