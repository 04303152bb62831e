//! Implementation of the image service for [`ImageHost`].

use blixard_rpc::{Context, Result, Status, Streaming};

use super::{
    api::{Images, ImagesServer},
    get::Getting,
    host::ImageHost,
    messages::{
        DescribeResponse, GetResponse, Image, ImageFormat, ListResponse, LocateResponse, Provider,
        RemoveResponse, ShareResponse, VouchResponse,
    },
    share::Sharing,
    storage::{Known, blocking},
    validate::{self, Word, hex},
};
use crate::disk;

impl ImageHost {
    /// Returns the service, to be added to a router: `Router::new().add(host.server())`.
    #[must_use]
    pub fn server(&self) -> ImagesServer<Self> {
        ImagesServer::new(self.clone())
    }

    async fn remove_name(&self, name: String, if_hash: Option<Word>) -> Result<RemoveResponse> {
        let storage = &self.0.storage;
        let deletion_lock = storage.lock_deletion().await;
        let known = storage.records().known();
        let Some(record) = known.names.get(&name) else {
            return Ok(RemoveResponse { changed: false });
        };
        let hash = record.hash();
        if if_hash.is_some_and(|wanted| wanted != hash) {
            return Err(Status::aborted(format!(
                "{name} refers to {}, not to the given hash: check the image again",
                hex(&hash)
            )));
        }
        let is_last = known.names_of(&hash).count() == 1;
        if is_last {
            storage.check_unused(&name, &hash)?;
            storage.set_aside(&name, record).await?;
        }
        let edit = move |known: &mut Known| {
            known.names.remove(&name);
            if is_last {
                known.blobs.remove(&hash);
            }
            Ok(())
        };
        storage.records().change(edit).await?;
        if is_last {
            storage.collect(&deletion_lock).await?;
        }
        Ok(RemoveResponse { changed: true })
    }
}

impl Images for ImageHost {
    async fn share(
        &self,
        name: String,
        file: String,
        format: ImageFormat,
        readers: Vec<String>,
    ) -> Result<Streaming<ShareResponse>> {
        validate::name(&name)?;
        validate::format(format)?;
        let readers = validate::readers(readers)?;
        let images = self.0.storage.config().images.clone();
        let (path, file) =
            blocking(move || disk::find(&images, &file).map(|path| (path, file))).await??;
        let sharing = Sharing {
            name,
            file,
            path,
            format,
            readers,
        };
        self.share_image(sharing).await
    }

    async fn get(
        &self,
        name: String,
        hash: String,
        format: ImageFormat,
        providers: Vec<Provider>,
    ) -> Result<Streaming<GetResponse>> {
        validate::name(&name)?;
        validate::format(format)?;
        let getting = Getting {
            name,
            hash: validate::hash(&hash)?,
            format,
            providers: validate::providers(providers)?,
        };
        self.get_image(getting).await
    }

    async fn describe(&self, name: String) -> Result<DescribeResponse> {
        validate::name(&name)?;
        let image = self.image(name).await?;
        Ok(DescribeResponse { image })
    }

    async fn list(&self, page: String) -> Result<ListResponse> {
        if !page.is_empty() {
            validate::name(&page)?;
        }
        let host = self.clone();
        blocking(move || {
            let storage = &host.0.storage;
            let known = storage.records().known();
            let mut rest = known.names.range(page..);
            let used = storage.used();
            let images = rest.by_ref().take(PAGE).map(|(name, record)| {
                storage.view(name, record, known.blobs.get(&record.hash()), &used)
            });
            let images: Vec<Image> = images.collect();
            let next = rest.next().map(|(name, _)| name.clone());
            Ok(ListResponse {
                images,
                next_page: next.unwrap_or_default(),
                cached_bytes: storage.cached()?.iter().map(|it| it.bytes).sum(),
                max_cached_bytes: storage.config().max_cached_bytes,
            })
        })
        .await?
    }

    async fn remove(&self, name: String, if_hash: String) -> Result<RemoveResponse> {
        validate::name(&name)?;
        let if_hash = match if_hash.as_str() {
            "" => None,
            hash => Some(validate::hash(hash)?),
        };
        let host = self.clone();
        // The removal runs in its own task, so that it completes even if the caller cancels the call.
        let removing = tokio::spawn(async move { host.remove_name(name, if_hash).await });
        removing
            .await
            .map_err(|_| Status::unavailable("the daemon is stopping"))?
    }

    async fn locate(
        &self,
        cx: &Context,
        hash: String,
        getting: Option<Provider>,
    ) -> Result<Streaming<LocateResponse>> {
        let hash = validate::hash(&hash)?;
        let key = key_of(cx)?;
        let getting = match getting {
            Some(mut provider) => {
                // The caller can only report its own addresses, not those of another node.
                provider.key = hex(&key);
                validate::address(&provider)?;
                Some(provider)
            }
            None => None,
        };
        self.locate_image(key, hash, getting).await
    }

    async fn vouch(&self, cx: &Context, hash: String) -> Result<VouchResponse> {
        self.check_reader(key_of(cx)?, &hash).await?;
        self.0.storage.promise(validate::hash(&hash)?).await?;
        Ok(VouchResponse {})
    }
}

fn key_of(cx: &Context) -> Result<Word> {
    cx.peer().key().copied().ok_or_else(|| Status::permission_denied(format!(
        "{} has not proved its identity: images are provided to keys, which iroh and mutual TLS prove", cx.peer()
    )))
}

/// Maximum number of images in a page. With this limit, images of the maximum size fit into one message.
const PAGE: usize = 200;
