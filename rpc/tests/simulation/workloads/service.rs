//! The service of the workloads. Each request says how its handler behaves.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_rpc::{Result, Streaming, iroh_service, message};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

/// How a handler or a client reads.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    Quick,
    /// Takes this time for each message.
    Slow(Duration),
    /// Waits this long before the first message.
    Paused(Duration),
    /// Only this many calls of the group are read at a time.
    Few(usize),
}

/// A [`Pace`] that the calls of one group share.
#[derive(Clone)]
pub struct Reader(Pace, Arc<Semaphore>);

impl Reader {
    pub fn new(pace: Pace) -> Self {
        let places = match pace {
            Pace::Few(places) => places,
            _ => Semaphore::MAX_PERMITS,
        };
        Self(pace, Arc::new(Semaphore::new(places)))
    }

    pub async fn begin(&self) -> OwnedSemaphorePermit {
        if let Pace::Paused(time) = self.0 {
            sleep(time).await;
        }
        Arc::clone(&self.1).acquire_owned().await.unwrap()
    }

    pub async fn after_message(&self) {
        match self.0 {
            Pace::Slow(time) => sleep(time).await,
            Pace::Few(_) => sleep(Duration::from_millis(5)).await,
            Pace::Quick | Pace::Paused(_) => {}
        }
    }
}

#[message]
#[derive(Clone, Copy)]
pub struct Job {
    pub group: u32,
    pub number: u32,
    pub responses: u32,
    pub response_bytes: u32,
}

#[iroh_service]
pub trait Work {
    async fn once(&self, job: Job, data: Bytes) -> Result<Bytes>;
    /// Has responses that are always small.
    async fn probe(&self, data: Bytes) -> Result<u64>;
    async fn download(&self, job: Job) -> Result<Streaming<Bytes>>;
    async fn upload(&self, job: Job, parts: Streaming<Bytes>) -> Result<u64>;
    async fn chat(&self, job: Job, parts: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
    #[rpc(oneway)]
    async fn post(&self, job: Job, data: Bytes);
    #[rpc(oneway, concurrent)]
    async fn start(&self, job: Job, data: Bytes);
}

/// What the handlers and the clients have seen.
#[derive(Default)]
pub struct Books {
    /// The numbers of the one-way calls of each group, in the order in which their handlers have ended.
    pub posted: BTreeMap<u32, Vec<u32>>,
    /// Bytes that handlers have returned, and that no client has read yet.
    pub unread_bytes: usize,
    pub peak_unread_bytes: usize,
}

#[derive(Clone)]
pub struct Worker {
    /// One for each group.
    pub readers: Vec<Reader>,
    pub books: Arc<Mutex<Books>>,
}

impl Worker {
    fn reader(&self, job: Job) -> &Reader {
        &self.readers[job.group as usize]
    }

    fn respond(&self, job: Job) -> Bytes {
        let mut books = self.books.lock().unwrap();
        books.unread_bytes += job.response_bytes as usize;
        books.peak_unread_bytes = books.peak_unread_bytes.max(books.unread_bytes);
        data(job.response_bytes as usize)
    }

    async fn work(&self, job: Job) {
        let _place = self.reader(job).begin().await;
        self.reader(job).after_message().await;
    }
}

impl Work for Worker {
    async fn once(&self, job: Job, _: Bytes) -> Result<Bytes> {
        self.work(job).await;
        Ok(self.respond(job))
    }

    async fn probe(&self, data: Bytes) -> Result<u64> {
        Ok(data.len() as u64)
    }

    async fn download(&self, job: Job) -> Result<Streaming<Bytes>> {
        self.work(job).await;
        let this = self.clone();
        Ok(Streaming::new(
            stream::iter(0..job.responses).map(move |_| Ok(this.respond(job))),
        ))
    }

    async fn upload(&self, job: Job, mut parts: Streaming<Bytes>) -> Result<u64> {
        let (_place, mut bytes) = (self.reader(job).begin().await, 0);
        while let Some(part) = parts.next().await.transpose()? {
            bytes += part.len() as u64;
            self.reader(job).after_message().await;
        }
        Ok(bytes)
    }

    async fn chat(&self, job: Job, parts: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        let state = (self.clone(), parts, self.reader(job).begin().await);
        Ok(Streaming::new(stream::unfold(
            state,
            move |(this, mut parts, place)| async move {
                let part = parts.next().await?;
                this.reader(job).after_message().await;
                Some((part.map(|_| this.respond(job)), (this, parts, place)))
            },
        )))
    }

    async fn post(&self, job: Job, _: Bytes) {
        self.work(job).await;
        let mut books = self.books.lock().unwrap();
        books.posted.entry(job.group).or_default().push(job.number);
    }

    async fn start(&self, job: Job, data: Bytes) {
        self.post(job, data).await;
    }
}

pub fn data(bytes: usize) -> Bytes {
    static ZEROS: [u8; 8 << 20] = [0; _];
    Bytes::from_static(&ZEROS[..bytes])
}
