//! Answers `Receive` calls: checks the machine that another node offers, fetches its base images, and reserves a place for it. The keeper
//! of the machine then receives it.

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use blixard_rpc::{Code, Context, Peer, Result, Status, Streaming, call::Sender};
use tokio::time::{sleep, timeout};

use super::entry::Entry;
use crate::{
    permit::Permit,
    vm::{
        api::{
            DiskFormat, Migration, ReceiveRequest, ReceiveResponse, TransferAnswer, TransferOffer,
            TransferPart,
        },
        backend::Hypervisor,
        keeper::HostState,
        migration::{Arrival, SILENCE_TIMEOUT, check_same_files, read_offer},
        records::Record,
    },
};

/// Fetches base images for machines from other nodes.
#[derive(Clone, Default)]
pub(crate) struct Fetch(Option<Arc<Fetching>>);

type Fetching = dyn Fn(String, DiskFormat) -> Fetched + Send + Sync;
type Fetched = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

impl Fetch {
    pub(crate) fn new<F>(fetch: impl Fn(String, DiskFormat) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        Self(Some(Arc::new(move |hash, format| {
            Box::pin(fetch(hash, format))
        })))
    }

    /// Fetches the missing base images of a machine, if the host can.
    pub(super) async fn bases(&self, record: &Record) -> Result<()> {
        let Some(fetch) = &self.0 else { return Ok(()) };
        for disk in record.spec.disks.iter().filter(|it| !it.base.is_empty()) {
            fetch(disk.base.clone(), disk.format).await?;
        }
        Ok(())
    }
}

impl fmt::Debug for Fetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Fetch").field(&self.0.is_some()).finish()
    }
}

/// Checks whether another node may read an image of this node.
#[derive(Clone, Default)]
pub(crate) struct Readers(Option<Arc<Checking>>);

type Checking = dyn Fn([u8; 32], String) -> Fetched + Send + Sync;

impl Readers {
    pub(crate) fn new<F>(check: impl Fn([u8; 32], String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        Self(Some(Arc::new(move |key, hash| Box::pin(check(key, hash)))))
    }

    /// Checks whether the peer may read the image with this hash. `name` describes the image in the error.
    async fn check(&self, peer: &Peer, hash: String, name: &str) -> Result<()> {
        let Some(check) = &self.0 else {
            return Ok(());
        };
        let Some(key) = peer.key() else {
            return Err(Status::permission_denied(format!(
                "{peer} has not proved its identity, so it is not known whether it may read {name}"
            )));
        };
        check(*key, hash).await.map_err(|status| {
            let why = format!("the sending node may not read {name}: {}", status.message());
            Status::new(status.code(), why)
        })
    }
}

impl fmt::Debug for Readers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Readers").field(&self.0.is_some()).finish()
    }
}

/// Answers the `Receive` call of a node that offers a machine.
pub(super) async fn receive<H: Hypervisor>(
    shared: &HostState<H>,
    entry: Arc<Entry>,
    (fetch, readers): (&Fetch, &Readers),
    cx: &Context,
    mut parts: Streaming<ReceiveRequest>,
) -> Result<Streaming<ReceiveResponse>> {
    let first = timeout(SILENCE_TIMEOUT, parts.next()).await;
    let first = first
        .map_err(|_| Status::deadline_exceeded("the caller did not offer a machine in time"))?;
    let Some(TransferPart::Offer(offer)) = first.transpose()?.map(|request| request.part) else {
        return Err(Status::invalid_argument(
            "the first part must offer a machine",
        ));
    };
    let record = read_offer(&offer)?;
    let place = shared.arrivals.reserve(&record.uuid)?;
    let (answers, responses) = Streaming::strict_channel(ANSWERS_QUEUED);
    let (shared, fetch, readers) = (shared.clone(), fetch.clone(), readers.clone());
    let (peer, permit) = (cx.peer().clone(), Permit::of(cx));
    // Once a machine is recorded, its keeper must run to the end, even if the call is cancelled.
    tokio::spawn(async move {
        let admitted = async {
            shared.check_folders()?;
            fetch_bases(&fetch, &readers, &peer, &record).await?;
            check_machine(&shared, &record, &offer).await?;
            check_files(&readers, &peer, &offer).await?;
            let files = entry
                .reserve_files(&shared, &record.name, &record.spec)
                .await?;
            entry.before_receive.run(&record).await?;
            Ok(files)
        };
        let _files = match with_progress(&answers, admitted).await {
            Ok(files) => files,
            // If the caller no longer waits, there is no one to notify.
            Err(status) => return drop(answers.fail(status).await),
        };
        let migration = Migration {
            id: offer.migration,
            node: sender(&peer),
            mode: offer.mode,
            ..Migration::default()
        };
        place.fill(Arrival {
            form: offer.form,
            disks: offer.disks,
            permit: permit.clone(),
            parts,
            answers,
        });
        let uuid = record.uuid.clone();
        let permitted = move || permit.check();
        let recorded = shared.records.receive(record, migration, permitted);
        if let Err(status) = recorded.await {
            shared.arrivals.refuse(&uuid, status).await;
        }
    });
    Ok(responses)
}

/// Runs `work`, and tells the waiting caller at regular intervals that it is still in progress.
async fn with_progress<T>(
    answers: &Sender<ReceiveResponse>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return done,
            () = sleep(STILL_FETCHING) => {
                let answer = TransferAnswer::Fetching;
                answers.send(ReceiveResponse { answer }).await?;
            }
            () = answers.closed() => return Err(Status::cancelled("the caller has ended the call")),
        }
    }
}

/// Fetches the base images of a machine, and checks whether the sending node may read them. Otherwise that node could read any image whose
/// hash it knows, by sending a machine that copies the image to another disk.
async fn fetch_bases(fetch: &Fetch, readers: &Readers, peer: &Peer, record: &Record) -> Result<()> {
    let disks = record.spec.disks.iter();
    for disk in disks.filter(|disk| !disk.base.is_empty()) {
        let name = format!("the base image {}", disk.base);
        let checked = readers.check(peer, disk.base.clone(), &name).await;
        if let Some(fetch) = &fetch.0 {
            // The readers of an image that this node does not have are known after it was fetched.
            match checked {
                Err(status) if status.code() != Code::NotFound => return Err(status),
                _ => {}
            }
            fetch(disk.base.clone(), disk.format).await?;
            readers.check(peer, disk.base.clone(), &name).await?;
        } else {
            checked?;
        }
    }
    Ok(())
}

/// Checks the kernel and the read-only disks in the same way, because these files may be shared as images. The offer lists exactly the
/// files that the machine uses.
async fn check_files(readers: &Readers, peer: &Peer, offer: &TransferOffer) -> Result<()> {
    for file in &offer.files {
        let hash = data_encoding::HEXLOWER.encode(&file.hash);
        let name = format!("the file {:?}, which is shared as an image", file.name);
        match readers.check(peer, hash, &name).await {
            Err(status) if status.code() != Code::NotFound => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

/// Checks whether a machine can run on this node. All files of the machine are read completely.
async fn check_machine<H: Hypervisor>(
    shared: &HostState<H>,
    record: &Record,
    offer: &TransferOffer,
) -> Result<()> {
    shared.hypervisor.check_network(&record.hardware()).await?;
    shared.hypervisor.check(&record.spec, true).await?;
    let local = shared.hypervisor.files(&record.spec).await?;
    check_same_files(&record.name, &offer.files, &local)
}

/// Returns the sender of a machine as it is recorded: the public key of the peer, or an empty string if the peer has not proved its
/// identity.
pub(crate) fn sender(peer: &Peer) -> String {
    match peer.key() {
        Some(key) => Peer::Key(*key).to_string(),
        None => String::new(),
    }
}

const ANSWERS_QUEUED: usize = 2;
/// Interval at which the waiting caller is told that images are being fetched or files are being compared.
const STILL_FETCHING: Duration = Duration::from_secs(10);
