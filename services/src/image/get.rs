//! Fetching of images from other nodes. A transfer runs for as long as a caller waits for it.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use blixard_rpc::{Code, Result, Status, Streaming};
use bytes::Bytes;
use futures_util::stream;
use iroh::EndpointAddr;
use iroh_blobs::api::blobs::BlobStatus;
use tokio::sync::watch;

use super::{
    host::ImageHost,
    messages::{Done, GetEvent, GetResponse, ImageFormat, Progress},
    share::look_at,
    storage::{Blob, Here, Known, Name, blocking, now},
    transfer::{Beginning, Fetch, Job, View, local},
    validate::{self, Word, hex},
};

/// Relation of a call to the transfer that it waits for.
#[derive(Clone, Copy)]
enum Part {
    /// The call started the transfer.
    Began,
    /// Another call started the transfer, and the transfer also contacts the providers of this call.
    Joined,
    /// Another call started the transfer, and the transfer does not contact additional providers any more.
    Late,
}

impl Part {
    /// Returns whether a separate transfer of this call would fail in the same way.
    fn fails(self, status: &Status) -> bool {
        match self {
            Self::Began => true,
            Self::Joined => is_of_providers(status),
            Self::Late => false,
        }
    }
}

/// Parameters of a call to `Get`.
#[derive(Clone, Debug)]
pub(super) struct Getting {
    pub(super) name: String,
    pub(super) hash: Word,
    pub(super) format: ImageFormat,
    pub(super) providers: Vec<EndpointAddr>,
}

impl ImageHost {
    /// Fetches the image, unless it is already available. Returns the stream of the call.
    pub(super) async fn get_image(&self, mut getting: Getting) -> Result<Streaming<GetResponse>> {
        let begun = Instant::now();
        if let Some(changed) = self.is_here(&getting).await? {
            let event = GetEvent::Done(self.done(getting.name, changed, begun).await?);
            return Ok(Streaming::new(stream::iter([Ok(GetResponse { event })])));
        }
        getting.providers = self.0.net.select(getting.providers)?;
        let (job, part) = self.job(&getting);
        let waiting = Waiting {
            host: self.clone(),
            getting,
            progress: job.view.progress.subscribe(),
            job,
            part,
            begun,
            over: false,
        };
        Ok(Streaming::new(stream::unfold(
            waiting,
            |mut waiting| async {
                let item = waiting.next().await?;
                Some((item, waiting))
            },
        )))
    }

    /// Returns `None` if the image is not available. Otherwise records its name, and returns whether the name is new.
    async fn is_here(&self, getting: &Getting) -> Result<Option<bool>> {
        let known = self.0.storage.records().known();
        known.check_name(&getting.name, &getting.hash, getting.format)?;
        self.0.storage.verify_again(getting.hash).await?;
        let deletion_lock = self.0.storage.lock_deletion().await;
        if !self.0.storage.is_ready(getting.hash).await? {
            return Ok(None);
        }
        let known = self.0.storage.records().known();
        let looking = self.0.storage.clone();
        let (hash, format) = (getting.hash, getting.format);
        // The image may have been fetched with another format, so its header must be checked.
        let is_known = known
            .names_of(&hash)
            .any(|(_, record)| record.format == format);
        if !is_known {
            let file = blocking(move || looking.file(&hash)).await??;
            look_at(file, getting.name.clone(), format).await?;
        }
        let recorded = self.record(getting, None).await;
        drop(deletion_lock);
        recorded.map(Some)
    }

    /// Records the name of an image and returns whether the name is new. If `coming` is set, the content of an
    /// unfinished transfer is recorded as well.
    async fn record(&self, getting: &Getting, coming: Option<&Beginning>) -> Result<bool> {
        let getting = getting.clone();
        let size_bytes = coming.map(|it| it.size_bytes);
        let said = coming.and_then(|it| it.readers.clone());
        let only_this_node = self.only_this_node();
        let edit = move |known: &mut Known| {
            let used_at = known.time_of_use();
            if let Some(size_bytes) = size_bytes {
                let blob = known.blobs.entry(getting.hash).or_insert_with(|| Blob {
                    size_bytes,
                    here: Here::Nothing,
                    files: Vec::new(),
                    used_at,
                });
                blob.size_bytes = size_bytes;
                blob.here = Here::Some;
                blob.files.clear();
                blob.used_at = used_at;
            }
            if let Some(record) = known.names.get(&getting.name) {
                record.check(&getting.name, Some(&getting.hash), getting.format)?;
                return Ok(false);
            }
            known.check_places()?;
            // The image keeps the restrictions of its provider. Until a provider has reported its list of readers,
            // this node is the only reader, so that no other node can fetch the image.
            let before = known.names_of(&getting.hash).next();
            let before = before.map(|(_, record)| record.readers.clone());
            let readers = before.or(said).unwrap_or(only_this_node);
            known.names.insert(
                getting.name,
                Name {
                    hash: Bytes::copy_from_slice(&getting.hash),
                    format: getting.format,
                    readers,
                    created_at: now(),
                    shared: false,
                    source: None,
                },
            );
            Ok(true)
        };
        self.0.storage.records().change(edit).await
    }

    /// Returns the readers of an image whose restrictions are not known yet: only this node.
    fn only_this_node(&self) -> Vec<String> {
        vec![hex(&self.0.net.me())]
    }

    /// Joins the running transfer of this image, or starts a new one.
    fn job(&self, getting: &Getting) -> (Arc<Job>, Part) {
        let mut jobs = self.jobs();
        jobs.retain(|_, job| job.strong_count() > 0);
        if let Some(job) = jobs.get(&getting.hash).and_then(Weak::upgrade)
            && job.ended.borrow().is_none()
            && !job.task.is_finished()
        {
            let is_heard = job.view.name(&getting.providers);
            let part = if is_heard { Part::Joined } else { Part::Late };
            return (job, part);
        }
        let view = Arc::new(View::new(self.0.news.clone()));
        view.name(&getting.providers);
        let (end, ended) = watch::channel(None);
        // The task does not hold the job, so the job is dropped, and the task aborted, when the last caller leaves.
        let running = self.clone().fetch_image(getting.clone(), Arc::clone(&view));
        let task = tokio::spawn(async move {
            let outcome = running.await;
            end.send_replace(Some(outcome));
        });
        let job = Arc::new(Job {
            view,
            ended,
            task: task.abort_handle(),
        });
        jobs.insert(getting.hash, Arc::downgrade(&job));
        (job, Part::Began)
    }

    async fn fetch_image(self, getting: Getting, view: Arc<View>) -> Result<()> {
        let storage = &self.0.storage;
        let hash = getting.hash;
        let held = {
            let _deletion_lock = storage.lock_deletion().await;
            storage.hold(hash)
        };
        let before = storage.records().known();
        if storage.is_ready(hash).await? {
            return Ok(());
        }
        let was_known = before.blobs.get(&hash).cloned();
        let was_begun = was_known
            .as_ref()
            .is_some_and(|blob| blob.files.is_empty() && blob.here == Here::Some);
        let goes_on = match storage.store().status(hash).await {
            Ok(BlobStatus::NotFound) => true,
            // A complete content in the store may belong to a file whose sharing was cancelled, even if parts were
            // fetched before.
            Ok(BlobStatus::Complete { .. }) => was_begun && storage.is_whole(hash).await?,
            _ => was_begun,
        };
        if !goes_on {
            let deletion_lock = storage.lock_deletion().await;
            storage.keep_damaged(hash).await?;
            storage.delete(&deletion_lock, hash).await?;
        }
        storage.check_forgotten(hash).await?;
        let mut fetch = Fetch::new(self.0.net.clone(), (**storage.store()).clone(), hash, view);
        let outcome = self.fetch_all(&getting, &mut fetch).await;
        drop(fetch);
        let Err(status) = outcome else {
            return Ok(());
        };
        let deletion_lock = storage.lock_deletion().await;
        // The same content may have been shared from a file on this node in the meantime.
        if storage.is_ready(hash).await? {
            return Ok(());
        }
        let known = storage.records().known();
        let found = known.blobs.get(&hash);
        let is_shared = known.names_of(&hash).any(|it| it.1.shared);
        // Keep data from earlier transfers. Keep data of this transfer only if the transfer can be resumed.
        let begun_here = was_known.is_none_or(|blob| blob.here == Here::Nothing) && !is_shared;
        let is_recorded = found.is_some_and(|it| it.here == Here::Some);
        let goes_on = is_recorded && is_of_providers(&status);
        if begun_here && !goes_on || status.code() == Code::DataLoss {
            drop(held);
            if let Err(status) = storage.delete(&deletion_lock, hash).await {
                tracing::error!(%status, "the received data of a failed image transfer could not be deleted");
            }
            let edit = move |known: &mut Known| {
                match before.blobs.get(&hash) {
                    Some(blob) => {
                        known.blobs.insert(hash, blob.clone());
                    }
                    None => {
                        known.blobs.remove(&hash);
                    }
                }
                let names = std::mem::take(&mut known.names);
                known.names = names
                    .into_iter()
                    .filter(|(name, it)| it.hash() != hash || before.names.contains_key(name))
                    .collect();
                Ok(())
            };
            if let Err(status) = storage.records().change(edit).await {
                tracing::error!(%status, "the record of a failed image transfer could not be deleted");
            }
        }
        Err(status)
    }

    async fn fetch_all(&self, getting: &Getting, fetch: &mut Fetch) -> Result<()> {
        let storage = &self.0.storage;
        let hash = getting.hash;
        let beginning = fetch.begin().await?;
        validate::header(&beginning.header, beginning.size_bytes, getting.format).map_err(
            |why| Status::invalid_argument(format!("the image {}.. {why}", &hex(&hash)[..10])),
        )?;
        let spare = self
            .spare(hash, beginning.size_bytes, &getting.providers)
            .await?;
        {
            let deletion_lock = storage.lock_deletion().await;
            // The header may have come from a file that was shared on this node in the meantime.
            if storage.is_ready(hash).await? {
                return Ok(());
            }
            storage
                .make_room(&deletion_lock, hash, beginning.size_bytes, spare)
                .await?;
            self.record(getting, Some(&beginning)).await?;
        }
        let readings = storage.ended_readings();
        let syncing = async {
            loop {
                tokio::time::sleep(SYNC_EVERY).await;
                if let Err(status) = storage.sync(hash).await {
                    return status;
                }
            }
        };
        tokio::select! {
            fetched = fetch.run() => fetched?,
            status = syncing => return Err(status),
        }
        storage
            .store()
            .sync_db()
            .await
            .map_err(|error| local(&error))?;
        let is_mixed = storage.was_reading_since(readings);
        if !storage.sync(hash).await? || is_mixed && !storage.is_whole(hash).await? {
            // A file with the same content was read for sharing during the transfer. The store may have used this
            // file for the remaining pieces, and the sharing may have been cancelled.
            let deletion_lock = storage.lock_deletion().await;
            if storage.is_ready(hash).await? {
                return Ok(());
            }
            storage.delete(&deletion_lock, hash).await?;
            return Err(Status::aborted(
                "the same content was shared here during the transfer, and is not shared any more: get it again",
            ));
        }
        storage.note_verified(hash).await?;
        let (said, only_this_node) = (fetch.readers().cloned(), self.only_this_node());
        let edit = move |known: &mut Known| {
            let used_at = known.time_of_use();
            if let Some(blob) = known.blobs.get_mut(&hash) {
                blob.here = Here::All;
                blob.used_at = used_at;
            }
            // A provider may have reported its list of readers only after the name was recorded.
            let names = known.names.values_mut();
            for record in names.filter(|it| it.hash() == hash && it.readers == only_this_node) {
                if let Some(said) = said.as_ref().filter(|_| !record.shared) {
                    record.readers.clone_from(said);
                }
            }
            Ok(())
        };
        storage.records().change(edit).await
    }
}

/// State of a `Get` stream.
struct Waiting {
    host: ImageHost,
    getting: Getting,
    job: Arc<Job>,
    part: Part,
    progress: watch::Receiver<Progress>,
    begun: Instant,
    over: bool,
}

impl Waiting {
    async fn next(&mut self) -> Option<Result<GetResponse>> {
        if self.over {
            return None;
        }
        let event = loop {
            let mut ended = self.job.ended.clone();
            let ended = tokio::select! {
                biased;
                outcome = ended.wait_for(Option::is_some) => match outcome {
                    Ok(outcome) => outcome.clone().unwrap_or(Ok(())),
                    Err(_) => {
                        self.part = Part::Began;
                        Err(Status::unavailable("the daemon is stopping"))
                    }
                },
                Ok(()) = self.progress.changed() => {
                    break Ok(GetEvent::Progress(self.progress.borrow_and_update().clone()));
                }
            };
            match ended {
                // The transfer failed for reasons that do not apply to this call, so start a separate transfer.
                Err(status) if !self.part.fails(&status) => {
                    (self.job, self.part) = self.host.job(&self.getting);
                    self.progress = self.job.view.progress.subscribe();
                }
                ended => {
                    self.over = true;
                    break self.end(ended).await.map(GetEvent::Done);
                }
            }
        };
        Some(event.map(|event| GetResponse { event }))
    }

    async fn end(&self, ended: Result<()>) -> Result<Done> {
        ended?;
        let getting = &self.getting;
        // Calls that joined the transfer may use another name or format.
        if self.host.is_here(getting).await?.is_none() {
            return Err(Status::aborted(format!(
                "the image {} was removed immediately after the transfer: get it again",
                getting.name
            )));
        }
        self.host.done(getting.name.clone(), true, self.begun).await
    }
}

/// Interval for syncing received data to disk, so that little is left to sync at the end.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// Returns whether the providers caused the failure, and not this node or the image itself.
fn is_of_providers(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::NotFound | Code::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use blixard_rpc::{
        Router,
        transport::iroh::{ALPN, IrohServer, SecretKey, bind, presets},
    };
    use iroh::protocol;
    use iroh_blobs::{
        BlobFormat, Hash,
        api::blobs::{AddPathOptions, ImportMode},
        protocol::{ChunkRanges, ChunkRangesExt as _},
    };

    use super::{
        super::{api::Images as _, config::ImageConfig},
        *,
    };

    async fn node(name: &str) -> (ImageHost, protocol::Router) {
        let folder = format!("blixard-get-{name}-{}", std::process::id());
        let mut config = ImageConfig::new(std::env::temp_dir().join(folder))
            .readers(|_| true)
            .any_provider();
        config.keep_free_bytes = 0;
        let endpoint = bind(presets::Minimal, SecretKey::generate()).await.unwrap();
        let host = ImageHost::open(config, endpoint.clone()).await.unwrap();
        let calls = IrohServer::new(Router::new().add(host.server()).allow_everyone());
        let router = protocol::Router::builder(endpoint).accept(ALPN, calls);
        let router = router.accept(super::super::ALPN, host.protocol()).spawn();
        (host, router)
    }

    /// Adds a file to the store, like sharing does, without recording it.
    async fn read(host: &ImageHost) -> Word {
        let path = host.0.storage.config().images.join("disk");
        std::fs::write(&path, vec![7; 1 << 20]).unwrap();
        let options = AddPathOptions {
            path,
            format: BlobFormat::Raw,
            mode: ImportMode::TryReference,
        };
        let added = host.0.storage.store().blobs().add_path_with_opts(options);
        *added.temp_tag().await.unwrap().hash().as_bytes()
    }

    #[tokio::test]
    async fn content_of_a_cancelled_share_does_not_count_as_fetched() {
        for was_begun in [false, true] {
            after_a_share(was_begun).await;
        }
    }

    async fn after_a_share(was_begun: bool) {
        let (a, serving_a) = node("a").await;
        let (b, serving_b) = node("b").await;
        let shared = a.share("disk".into(), "disk".into(), ImageFormat::Raw, Vec::new());
        let hash = read(&a).await;
        shared.await.unwrap().collect().await.unwrap();
        let getting = Getting {
            name: "disk".into(),
            hash,
            format: ImageFormat::Raw,
            providers: vec![serving_a.endpoint().addr()],
        };
        if was_begun {
            let [from, to] = [&a, &b].map(|host| host.0.storage.store().blobs());
            let (hash, half) = (Hash::from_bytes(hash), ChunkRanges::bytes(..1 << 19));
            let part = from.export_bao(hash, half.clone()).bao_to_vec().await;
            to.import_bao_bytes(hash, half, part.unwrap())
                .await
                .unwrap();
            let beginning = Beginning {
                size_bytes: 1 << 20,
                header: Bytes::new(),
                readers: None,
            };
            b.record(&getting, Some(&beginning)).await.unwrap();
        }
        assert_eq!(read(&b).await, hash);
        b.get_image(getting).await.unwrap().collect().await.unwrap();
        // The data must be in the folder of fetched images, and not in the deleted file.
        std::fs::remove_file(b.0.storage.config().images.join("disk")).unwrap();
        let file = b.file(&hex(&hash)).await.unwrap();
        assert_eq!(std::fs::read(file).unwrap(), vec![7; 1 << 20]);
        for (host, serving) in [(a, serving_a), (b, serving_b)] {
            serving.shutdown().await.unwrap();
            host.close().await;
            std::fs::remove_dir_all(&host.0.storage.config().folder).unwrap();
        }
    }
}
