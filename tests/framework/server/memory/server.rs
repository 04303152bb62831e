//! A server whose handlers keep their requests, in a process of its own with a limit on its memory.

use std::{env, fs, future::pending, process::Stdio};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    Channel, Json, Memory, Relay, Result, Router, Streaming, connect, iroh_service, message, serve,
    setup::Serving,
    transport::grpc::{GrpcServer, GrpcService},
};
use futures_util::{StreamExt as _, stream};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    net::TcpListener,
    process::{Child, ChildStdout, Command},
};
use tokio_stream::wrappers::TcpListenerStream;

use super::decoded::{EmptyTable, Query, Table, Tagged, Wide};

/// A row without values has two bytes on the wire, and 512 in memory.
#[message]
#[derive(Clone, Default)]
pub(super) struct Row {
    key: Option<[u8; 511]>,
}

#[iroh_service(package = "memory.v1")]
pub(super) trait Store {
    async fn put(&self, text: String) -> Result<()> {
        keep(text).await
    }

    async fn insert(&self, rows: Vec<Row>) -> Result<()> {
        keep(rows).await
    }

    async fn watch(&self, text: String) -> Result<Streaming<()>> {
        Ok(Streaming::new(stream::once(keep(text))))
    }

    async fn upload(&self, parts: Streaming<String>) -> Result<()> {
        let mut parts = parts;
        keep(parts.next().await.transpose()?).await
    }

    async fn exchange(&self, parts: Streaming<Vec<Row>>) -> Result<Streaming<()>> {
        Ok(Streaming::new(parts.then(async |part| keep(part?).await)))
    }

    async fn ignore(&self, parts: Streaming<String>) -> Result<()> {
        let _unread = parts;
        pending().await
    }

    #[rpc(oneway)]
    async fn note(&self, text: String) {
        let _ = keep(text).await;
    }

    async fn measure(&self, text: String) -> Result<usize> {
        Ok(text.len())
    }

    #[rpc(priority = "critical")]
    async fn urgent(&self, text: String) -> Result<usize> {
        Ok(text.len())
    }

    async fn count(&self, parts: Streaming<String>) -> Result<usize> {
        let (mut parts, mut bytes) = (parts, 0);
        while let Some(part) = parts.next().await {
            bytes += part?.len();
        }
        Ok(bytes)
    }
}

impl Store for () {}

/// Takes each kind of message.
#[iroh_service(package = "memory.v1", serde)]
trait Kinds {
    async fn rows(&self, _rows: Vec<Row>) -> Result<()> {
        Ok(())
    }

    async fn table(&self, _table: Table) -> Result<()> {
        Ok(())
    }

    async fn tagged(&self, _change: Tagged<Vec<Wide>>) -> Result<()> {
        Ok(())
    }

    async fn json(&self, _change: Json<Tagged<Vec<Wide>>>) -> Result<()> {
        Ok(())
    }

    async fn query(&self, _query: Query) -> Result<()> {
        Ok(())
    }
}

impl Kinds for () {}

/// Sends the requests of [`Kinds`] without building their values.
#[iroh_service(package = "memory.v1", name = "Kinds", serde)]
pub(super) trait Loose {
    async fn rows(&self, _rows: Vec<()>) -> Result<()>;
    async fn table(&self, _table: EmptyTable) -> Result<()>;
    async fn tagged(&self, _change: Value) -> Result<()>;
    async fn json(&self, _change: Json<Value>) -> Result<()>;
    async fn query(&self, _query: Value) -> Result<()>;
}

async fn keep<T>(_request: T) -> Result<()> {
    if env::var_os(SETTINGS).is_some() {
        println!("{KEPT}");
    }
    pending().await
}

/// A path on which requests reach the handlers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    Iroh,
    Grpc,
    Web,
    Json,
    Local,
    Axum,
    Tonic,
    Offered,
    AddedTonic,
    Relayed,
}

impl Way {
    pub(super) const ALL: [Self; 10] = [
        Self::Iroh,
        Self::Grpc,
        Self::Web,
        Self::Json,
        Self::Local,
        Self::Axum,
        Self::Tonic,
        Self::Offered,
        Self::AddedTonic,
        Self::Relayed,
    ];
}

pub(super) struct Server {
    pub(super) way: Way,
    pub(super) target: String,
    /// The server to which the process offers its service.
    pub(super) hub: Serving,
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    _folder: Folder,
}

impl Server {
    pub(super) async fn start(way: Way, total_bytes: usize) -> Self {
        let hub = serve(Router::new())
            .bind("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        let folder = Folder::new("memory");
        let socket = folder.path().join("socket");
        let settings = format!(
            "{way:?} {total_bytes} {} {}",
            hub.ticket(),
            socket.display()
        );
        let mut process = Command::new(env::current_exe().unwrap())
            .args([
                "--exact",
                "server::memory::server::process",
                "--ignored",
                "--nocapture",
            ])
            .env(SETTINGS, settings)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let target = loop {
            let line = soon(lines.next_line()).await.unwrap().unwrap();
            if let Some((_, target)) = line.split_once(TARGET) {
                break target.to_owned();
            }
        };
        Self {
            way,
            target,
            hub,
            process,
            lines,
            _folder: folder,
        }
    }

    /// Waits until another handler keeps its request.
    pub(super) async fn kept(&mut self) {
        while self
            .lines
            .next_line()
            .await
            .unwrap()
            .expect("the server has crashed")
            != KEPT
        {}
    }

    /// Returns the highest resident memory of the process so far.
    pub(super) fn peak_bytes(&self) -> usize {
        status_bytes(&self.process.id().unwrap().to_string(), "VmHWM:")
    }
}

fn status_bytes(process: &str, key: &str) -> usize {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(key));
    let kib = line
        .expect("the server has crashed")
        .split_whitespace()
        .next();
    kib.unwrap().parse::<usize>().unwrap() << 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the other tests start this one as their server"]
async fn process() -> Result<()> {
    let Ok(settings) = env::var(SETTINGS) else {
        return Ok(());
    };
    let [way, total_bytes, hub, socket] = settings.splitn(4, ' ').collect::<Vec<_>>()[..] else {
        panic!("{settings}");
    };
    let way = Way::ALL.into_iter().find(|each| format!("{each:?}") == way);
    let (way, total_bytes) = (way.unwrap(), total_bytes.parse::<usize>().unwrap());
    let router = match way {
        Way::AddedTonic => Router::new().add_tonic(StoreServer::new(())),
        Way::Relayed => {
            Router::new().fallback(Relay::new(Channel::new(Memory::new(StoreServer::new(())))))
        }
        _ => Router::from(StoreServer::new(())).add(KindsServer::new(())),
    };
    let router = router.max_inbound_bytes(total_bytes);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut target = format!("http://{}", listener.local_addr()?);
    let (mut _serving, mut _offering) = (None, None);
    match way {
        Way::Iroh | Way::AddedTonic => {
            let serving = serve(router).bind("127.0.0.1:0").spawn().await?;
            (target, _serving) = (serving.ticket(), Some(serving));
        }
        Way::Local => {
            let serving = serve(router).without_iroh().local(socket).spawn().await?;
            target = serving.local_target().unwrap().to_owned();
            _serving = Some(serving);
        }
        Way::Grpc | Way::Web | Way::Json | Way::Relayed => {
            drop(GrpcServer::new(router).connect_protocol().spawn(listener));
        }
        Way::Axum => {
            let app = axum::Router::new().fallback_service(GrpcServer::new(router).into_service());
            tokio::spawn(axum::serve(listener, app).into_future());
        }
        Way::Tonic => {
            let server = tonic::transport::Server::builder();
            tokio::spawn(
                server.serve_with_incoming(
                    GrpcService::new(router),
                    TcpListenerStream::new(listener),
                ),
            );
        }
        Way::Offered => _offering = Some(connect(hub).offer(router).await?),
    }
    // Beyond this limit, allocations fail and the process aborts.
    let cap = status_bytes("self", "VmData:") + 2 * total_bytes + SLACK_BYTES;
    let cap = Some(cap as u64);
    setrlimit(
        Resource::Data,
        Rlimit {
            current: cap,
            maximum: cap,
        },
    )
    .unwrap();
    println!("{TARGET}{target}");
    pending().await
}

/// Room for the buffers of the connections, and for freed memory that the allocator keeps.
const SLACK_BYTES: usize = 128 << 20;

const SETTINGS: &str = "BLIXARD_TEST_MEMORY_SERVER";
const TARGET: &str = "serves at ";
const KEPT: &str = "kept";
