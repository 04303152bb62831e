//! Nodes with images, in this process and in child processes, and helpers to share and fetch images.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    process::{Child, Command, Stdio},
    time::Duration,
};

use blixard_harness::{folder::Folder, net::endpoint_of};
use blixard_rpc::{
    Channel, Memory, Pool, Result, Router, Streaming,
    transport::{
        grpc::GrpcConnector,
        iroh::{ALPN, IrohPeer, IrohServer, SecretKey},
    },
};
use blixard_services::image::{
    self, Done, GetEvent, GetResponse, ImageConfig, ImageFormat, ImageHost, Images, ImagesClient,
    Progress, Provider, ShareEvent,
};
use iroh::{EndpointAddr, TransportAddr, protocol::Router as Protocols};

pub(crate) const MIB: usize = 1 << 20;

/// A node in this process.
pub(crate) struct Node {
    pub(crate) host: ImageHost,
    /// A client in the node's own process.
    pub(crate) images: ImagesClient,
    pub(crate) protocols: Protocols,
    pub(crate) folder: Folder,
}

impl Node {
    /// Starts a node that gives its images to every peer.
    pub(crate) async fn new() -> Self {
        Self::with(|config| config.readers(|_| true)).await
    }

    pub(crate) async fn with(edit: impl FnOnce(ImageConfig) -> ImageConfig) -> Self {
        Self::at(Folder::new("image"), SecretKey::generate(), edit).await
    }

    /// Starts a node whose callers may name any provider.
    pub(crate) async fn at(
        folder: Folder,
        key: SecretKey,
        edit: impl FnOnce(ImageConfig) -> ImageConfig,
    ) -> Self {
        Self::open(folder, key, |config| edit(config.any_provider())).await
    }

    /// Starts a node that keeps the default for providers.
    pub(crate) async fn limited(edit: impl FnOnce(ImageConfig) -> ImageConfig) -> Self {
        Self::open(Folder::new("image"), SecretKey::generate(), edit).await
    }

    async fn open(
        folder: Folder,
        key: SecretKey,
        edit: impl FnOnce(ImageConfig) -> ImageConfig,
    ) -> Self {
        let endpoint = endpoint_of(key).await;
        let mut config = ImageConfig::new(folder.path());
        config.keep_free_bytes = 0;
        let host = ImageHost::open(edit(config), endpoint.clone())
            .await
            .unwrap();
        let router = Router::new().add(host.server());
        let protocols = Protocols::builder(endpoint)
            .accept(ALPN, IrohServer::new(router.clone().allow_everyone()))
            .accept(image::ALPN, host.protocol())
            .spawn();
        Self {
            host,
            images: ImagesClient::new(Channel::new(Memory::new(router))),
            protocols,
            folder,
        }
    }

    /// Shuts the node down like a daemon, and returns its folder.
    pub(crate) async fn end(self) -> Folder {
        self.protocols.shutdown().await.unwrap();
        self.host.close().await;
        self.folder
    }

    pub(crate) fn provider(&self) -> Provider {
        self.host.provider()
    }

    pub(crate) fn key(&self) -> String {
        self.provider().key
    }

    /// Writes a file to the node's image folder.
    pub(crate) fn write(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.folder.path().join("images").join(name);
        fs::write(&path, content).unwrap();
        path
    }

    /// Writes a raw image, shares it, and returns its hash.
    pub(crate) async fn add_image(&self, name: &str, content: &[u8]) -> String {
        self.write(name, content);
        let done = self.share(name, name).await.unwrap();
        assert!(done.changed);
        done.image.hash
    }

    pub(crate) async fn share(&self, name: &str, file: &str) -> Result<Done> {
        share(&self.images, name, file, ImageFormat::Raw, &[]).await
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        hash: &str,
        providers: &[Provider],
    ) -> Result<(Done, Progress)> {
        let got = self.images.get(
            name.into(),
            hash.into(),
            ImageFormat::Raw,
            providers.to_vec(),
        );
        finish(got.await?).await
    }

    /// Returns the disk space of the node's cache.
    pub(crate) fn cache_bytes(&self) -> u64 {
        use std::os::unix::fs::MetadataExt as _;
        let mut bytes = 0;
        let mut open = vec![self.folder.path().join("cache/contents/data")];
        open.push(self.folder.path().join("cache/contents/temp"));
        for folder in open {
            for entry in fs::read_dir(folder).unwrap() {
                bytes += entry.unwrap().metadata().unwrap().blocks() * 512;
            }
        }
        bytes
    }
}

pub(crate) async fn share(
    images: &ImagesClient,
    name: &str,
    file: &str,
    format: ImageFormat,
    readers: &[String],
) -> Result<Done> {
    let shared = images.share(name.into(), file.into(), format, readers.to_vec());
    let mut events = shared.await?;
    let mut done = None;
    while let Some(event) = events.next().await {
        match event?.event {
            ShareEvent::Progress(progress) => assert!(progress.done_bytes <= progress.total_bytes),
            ShareEvent::Done(it) => done = Some(it),
            ShareEvent::Unknown => panic!("this client knows every event"),
        }
    }
    Ok(done.expect("the stream ends with a result"))
}

/// Reads the stream to its end, and returns the result and the last progress.
pub(crate) async fn finish(mut events: Streaming<GetResponse>) -> Result<(Done, Progress)> {
    let mut last = Progress::default();
    let mut done = None;
    while let Some(event) = events.next().await {
        assert!(done.is_none(), "the result is the last event");
        match event?.event {
            GetEvent::Progress(progress) => {
                assert!(progress.done_bytes <= progress.total_bytes);
                last = progress;
            }
            GetEvent::Done(it) => done = Some(it),
            GetEvent::Unknown => panic!("this client knows every event"),
        }
    }
    Ok((done.expect("the stream ends with a result"), last))
}

/// Waits until `bytes` have been received.
pub(crate) async fn until(events: &mut Streaming<GetResponse>, bytes: u64) -> Progress {
    loop {
        match events.next().await.unwrap().unwrap().event {
            GetEvent::Progress(progress) if progress.done_bytes >= bytes => return progress,
            GetEvent::Progress(_) => {}
            other => panic!("the fetch ended too early: {other:?}"),
        }
    }
}

/// Returns incompressible content of this length that depends on the seed.
pub(crate) fn content(seed: u64, bytes: usize) -> Vec<u8> {
    // Unlike a loop in this file, blake3 is optimized in test builds.
    let (mut hasher, mut content) = (blake3::Hasher::new(), vec![0; bytes]);
    hasher
        .update(&seed.to_le_bytes())
        .finalize_xof()
        .fill(&mut content);
    content
}

/// A node in a child process.
pub(crate) struct Process {
    child: Child,
    pub(crate) peer: IrohPeer,
    pub(crate) images: ImagesClient,
}

impl Process {
    pub(crate) fn begin(folder: &Folder, key: &SecretKey) -> Self {
        Self::begin_with(Command::new("env"), folder, key)
    }

    /// Starts the node through a program that executes the command in its last arguments.
    pub(crate) fn begin_with(mut program: Command, folder: &Folder, key: &SecretKey) -> Self {
        let key = hex(&key.to_bytes());
        let mut child = program
            .arg(env!("CARGO_BIN_EXE_service_host"))
            .arg("images")
            .arg(folder.path())
            .arg(key)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        output.read_line(&mut line).unwrap();
        let (ticket, address) = line.trim().split_once(' ').unwrap();
        let address: SocketAddr = address.parse().unwrap();
        let channel = Pool::new(GrpcConnector::new()).channel(address.into());
        Self {
            child,
            peer: ticket.parse().unwrap(),
            images: ImagesClient::new(Channel::new(channel)),
        }
    }

    pub(crate) fn provider(&self) -> Provider {
        provider(self.peer.address())
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Returns the provider entry under which other nodes fetch from this address.
pub(crate) fn provider(address: &EndpointAddr) -> Provider {
    let ips = address.addrs.iter().filter_map(|it| match it {
        TransportAddr::Ip(ip) => Some(ip.to_string()),
        _ => None,
    });
    Provider {
        key: hex(address.id.as_bytes()),
        addresses: ips.collect(),
        relay: String::new(),
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have been killed already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Awaits `future` for at most two minutes, because large transfers take long on a busy machine. Time in which this
/// process is suspended does not count.
#[track_caller]
pub(crate) fn in_time<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = std::panic::Location::caller();
    async move {
        let mut future = pin!(future);
        for _ in 0..120 {
            if let Ok(value) = tokio::time::timeout(Duration::from_secs(1), &mut future).await {
                return value;
            }
        }
        panic!("no result within two minutes at {caller}");
    }
}
