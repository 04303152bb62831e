//! Snapshots arrive completely or not at all: interrupted and resumed, corrupted, limited, and cleaned up.

use std::{
    io::{self, Cursor, SeekFrom},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context as TaskContext, Poll},
    time::{Duration, Instant},
};

use blixard_harness::net::soon;
use blixard_raft_transport::{
    Class, Network, OutgoingSnapshot, Purpose, SNAPSHOT_CHUNK_BYTES, SendError, Standing,
    Transport, TransportConfig,
};
use blixard_rpc::{
    Channel, Code, Connect, Context, Pool, Result, Status, Streaming,
    call::Sender,
    transport::iroh::{IrohConnection, IrohConnector, IrohPeer},
};
use blixard_services::raft::{
    Raft as _, RaftClient, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotPart,
    SnapshotProgress,
};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

use super::nodes::{Cluster, NAME, Node, Over, lock};

const MIB: usize = 1024 * 1024;

/// Returns pseudo-random bytes for a seed.
fn bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let mut reader = blake3::Hasher::new()
        .update(&seed.to_be_bytes())
        .finalize_xof();
    reader.fill(&mut bytes);
    bytes
}

fn snapshot<R>(id: &str, total_bytes: usize, source: R) -> OutgoingSnapshot<R> {
    OutgoingSnapshot {
        id: id.to_owned(),
        term: 5,
        payload: "what it is".into(),
        total_bytes: total_bytes as u64,
        source,
    }
}

/// Returns the number of files of incomplete uploads.
fn upload_files(node: &Node) -> usize {
    std::fs::read_dir(&node.directory).map_or(0, Iterator::count)
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_of_all_sizes_arrive_whole() {
    let cluster = Cluster::default();
    for over in [Over::Iroh, Over::Grpc] {
        let nodes = cluster.start(over, 2).await;
        let peer = nodes[0].transport.peer(2).unwrap();
        for length in [0, 1, MIB - 1, MIB, MIB + 1, 20 * MIB + 7] {
            let content = bytes(length as u64, length);
            let id = length.to_string();
            let source = Cursor::new(content.clone());
            let response = soon(peer.snapshot(snapshot(&id, length, source)))
                .await
                .unwrap();
            assert_eq!(
                (response.term, &response.payload[..]),
                (5, &b"installed"[..])
            );
            let arrived = lock(&nodes[1].engine.snapshots).pop().unwrap();
            let expected = (1, id, "what it is".into(), blake3::hash(&content));
            assert_eq!(arrived, expected, "{over:?}");
        }
        assert_eq!(upload_files(&nodes[1]), 0);
    }
}

/// A connector whose connections can be cut.
#[derive(Clone)]
struct CuttingConnector {
    inner: IrohConnector,
    open: Arc<Mutex<Vec<IrohConnection>>>,
}

impl CuttingConnector {
    /// Closes all connections, and returns whether there were any.
    fn cut(&self) -> bool {
        let open = std::mem::take(&mut *lock(&self.open));
        for connection in &open {
            let connection = connection.link().connection();
            connection.close(9_u32.into(), b"cut");
        }
        !open.is_empty()
    }
}

impl Connect for CuttingConnector {
    type Peer = IrohPeer;
    type Connection = IrohConnection;

    async fn connect(&self, peer: &IrohPeer) -> Result<IrohConnection> {
        let connection = self.inner.connect(peer).await?;
        lock(&self.open).push(connection.clone());
        Ok(connection)
    }

    async fn closed(connection: &IrohConnection) -> Status {
        IrohConnector::closed(connection).await
    }
}

/// A source that calls `read` with its position after each read.
struct Source<F> {
    content: Cursor<Vec<u8>>,
    read: F,
}

impl<F: FnMut(u64) + Unpin> AsyncRead for Source<F> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.content).poll_read(cx, buffer);
        (this.read)(this.content.position());
        polled
    }
}

impl<F: Unpin> AsyncSeek for Source<F> {
    fn start_seek(self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.get_mut().content).start_seek(position)
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.get_mut().content).poll_complete(cx)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_is_cut_ten_times_goes_on_each_time() {
    let cluster = Cluster::default();
    let receiver = cluster.node(Over::Iroh, NAME, 2, |_| {}).await;
    let sender = cluster.node(Over::Iroh, NAME, 1, |_| {}).await;
    receiver
        .transport
        .set_member(sender.member.clone())
        .unwrap();
    let cutting = CuttingConnector {
        inner: IrohConnector::new(sender.endpoint.clone().unwrap()),
        open: Arc::default(),
    };
    let (pool, peer) = (Pool::new(cutting.clone()), receiver.iroh_peer());
    let network = Network::new().custom(move |_, purpose| {
        assert!(Purpose::ALL.contains(&purpose));
        Channel::new(pool.channel(peer.clone()))
    });
    let transport = Transport::new(TransportConfig::new(NAME, 1), network).unwrap();
    transport.set_member(receiver.member.clone()).unwrap();

    let length = 60 * MIB;
    let content = bytes(1, length);
    let seed = std::env::var("BLIXARD_SEED").map_or_else(
        |_| u64::from(std::process::id()),
        |seed| seed.parse().unwrap(),
    );
    println!("BLIXARD_SEED={seed}");
    let places = bytes(seed, 80);
    let mut cuts: Vec<u64> = places
        .chunks(8)
        .map(|place| u64::from_be_bytes(place.try_into().unwrap()) % length as u64)
        .collect();
    cuts.sort_unstable();
    let planned = cuts.len();
    let expected = blake3::hash(&content);
    let reads = Arc::new(AtomicUsize::new(0));
    let reading = Arc::clone(&reads);
    let peer = transport.peer(2).unwrap();
    let watched = peer.clone();
    let source = Source {
        content: Cursor::new(content),
        read: move |at| {
            reading.fetch_add(1, Ordering::Relaxed);
            // After a cut, the class is up again with the first answer, and not only after the installation.
            assert_eq!(watched.standing(Class::Snapshot), Standing::Up);
            // A cut that falls between two connections waits for the next connection.
            if cuts.first().is_some_and(|cut| at > *cut) && cutting.cut() {
                cuts.remove(0);
            }
        },
    };
    let sending = peer.snapshot(snapshot("cut", length, source));
    let response = tokio::time::timeout(Duration::from_secs(120), sending)
        .await
        .unwrap();
    response.unwrap();
    let arrived = lock(&receiver.engine.snapshots).pop().unwrap();
    assert_eq!(arrived.3, expected);
    assert_eq!(upload_files(&receiver), 0);
    // Each cut costs only the chunks that were in flight.
    let again = reads.load(Ordering::Relaxed) - length / MIB;
    assert!(again <= planned * 9, "{again} MiB were read again");
    let failed = transport.metrics();
    let failed = failed
        .lines()
        .find_map(|line| {
            line.strip_prefix("blixard_raft_failed_total{peer=\"2\",class=\"snapshot\"} ")
        })
        .unwrap();
    let failed: usize = failed.parse().unwrap();
    assert!(failed >= planned, "the upload was cut only {failed} times");
}

/// Returns a client that sends arbitrary requests under the identity of a member.
async fn client(from: &Node, to: &Node) -> RaftClient {
    let connector = IrohConnector::new(from.endpoint.clone().unwrap());
    RaftClient::new(Channel::new(
        soon(connector.dial(to.iroh_peer())).await.unwrap(),
    ))
}

fn begin(id: &str, total_bytes: usize) -> SnapshotPart {
    SnapshotPart::Begin(SnapshotBegin {
        cluster: NAME.to_owned(),
        target: 2,
        term: 1,
        id: id.to_owned(),
        total_bytes: total_bytes as u64,
        payload: "p".into(),
    })
}

fn chunk(content: &[u8], offset: usize) -> SnapshotChunk {
    let end = content.len().min(offset + SNAPSHOT_CHUNK_BYTES);
    let data = content[offset..end].to_vec();
    SnapshotChunk {
        offset: offset as u64,
        hash: blake3::hash(&data).as_bytes().to_vec().into(),
        data: data.into(),
    }
}

fn end(content: &[u8]) -> SnapshotEnd {
    let mut hasher = blake3::Hasher::new();
    for chunk in content.chunks(SNAPSHOT_CHUNK_BYTES) {
        hasher.update(blake3::hash(chunk).as_bytes());
    }
    SnapshotEnd {
        hash: hasher.finalize().as_bytes().to_vec().into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_corrupt_is_not_taken_and_what_came_before_stays() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let client = client(&nodes[0], &nodes[1]).await;
    let content = bytes(2, 3 * MIB);
    let mut corrupt = chunk(&content, MIB);
    let mut data = corrupt.data.to_vec();
    data[77] ^= 1;
    corrupt.data = data.into();
    let good = |offset| SnapshotPart::Chunk(chunk(&content, offset));
    let upload = async |parts: Vec<SnapshotPart>| {
        // The stream stays open after the parts, as during a real upload.
        let (sender, stream) = Streaming::strict_channel(8);
        for part in parts {
            sender.send(part).await.unwrap();
        }
        let mut answers = soon(client.snapshot(&Context::background(), stream))
            .await
            .unwrap();
        let mut seen = Vec::new();
        loop {
            match soon(answers.next()).await.unwrap() {
                Ok(SnapshotProgress::Received(offset)) => seen.push(offset as usize / MIB),
                Ok(SnapshotProgress::Installed(_)) => return (seen, Code::Ok),
                Err(status) => return (seen, status.code()),
            }
        }
    };
    let parts = vec![
        begin("c", content.len()),
        good(0),
        SnapshotPart::Chunk(corrupt),
    ];
    assert_eq!(upload(parts).await, (vec![0, 1], Code::DataLoss));
    // A gap, and a duplicate chunk.
    for offset in [2 * MIB, 0] {
        let parts = vec![begin("c", content.len()), good(offset)];
        assert_eq!(upload(parts).await, (vec![1], Code::InvalidArgument));
    }
    // An end that comes too early.
    let parts = vec![begin("c", content.len()), SnapshotPart::End(end(&content))];
    assert_eq!(upload(parts).await, (vec![1], Code::InvalidArgument));
    assert_eq!(
        (
            lock(&nodes[1].engine.snapshots).len(),
            upload_files(&nodes[1])
        ),
        (0, 1)
    );
    // A complete upload with a wrong hash is dropped as a whole.
    let parts = vec![
        begin("c", content.len()),
        good(MIB),
        good(2 * MIB),
        SnapshotPart::End(end(&content[1..])),
    ];
    assert_eq!(upload(parts).await, (vec![1, 2, 3], Code::DataLoss));
    assert_eq!(
        (
            lock(&nodes[1].engine.snapshots).len(),
            upload_files(&nodes[1])
        ),
        (0, 0)
    );
    // Another snapshot replaces an incomplete one.
    let parts = vec![begin("d", content.len()), good(0), good(0)];
    assert_eq!(upload(parts).await, (vec![0, 1], Code::InvalidArgument));
    let parts = vec![
        begin("e", content.len()),
        good(0),
        good(MIB),
        good(2 * MIB),
        SnapshotPart::End(end(&content)),
    ];
    let (seen, code) = upload(parts).await;
    assert_eq!((&seen[..4], code), (&[0, 1, 2, 3][..], Code::Ok));
    // Only the uploads that ended with `INVALID_ARGUMENT` are counted.
    let metrics = nodes[1].transport.metrics();
    assert!(metrics.contains("{reason=\"malformed\"} 4\n"), "{metrics}");
    let arrived = lock(&nodes[1].engine.snapshots).pop().unwrap();
    assert_eq!(
        (arrived.1.as_str(), arrived.3),
        ("e", blake3::hash(&content))
    );
    assert_eq!(upload_files(&nodes[1]), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_or_unreadable_snapshot_fails_at_once() {
    let nodes = Cluster::default()
        .start_with(Over::Iroh, 2, |config| {
            config.snapshot.max_bytes = MIB as u64
        })
        .await;
    let peer = nodes[0].transport.peer(2).unwrap();
    let source = Cursor::new(vec![0; 2 * MIB]);
    let large = soon(peer.snapshot(snapshot("large", 2 * MIB, source))).await;
    assert!(
        matches!(&large, Err(SendError::Full(status)) if status.message().contains("max_bytes")),
        "{large:?}"
    );
    let source = Cursor::new(vec![0; 10]);
    let short = soon(peer.snapshot(snapshot("short", 100, source))).await;
    assert!(
        matches!(&short, Err(SendError::Failed(status)) if status.message().contains("read")),
        "{short:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_an_earlier_run_are_removed() {
    let cluster = Cluster::default();
    let nodes = cluster.start(Over::Iroh, 2).await;
    let client = client(&nodes[0], &nodes[1]).await;
    let content = bytes(3, 2 * MIB);
    let parts = [
        begin("f", content.len()),
        SnapshotPart::Chunk(chunk(&content, 0)),
    ];
    let (sender, stream) = Streaming::strict_channel(8);
    for part in parts {
        sender.send(part).await.unwrap();
    }
    let mut answers = soon(client.snapshot(&Context::background(), stream))
        .await
        .unwrap();
    for _ in 0..2 {
        soon(answers.next()).await.unwrap().unwrap();
    }
    assert_eq!(upload_files(&nodes[1]), 1);
    let other = nodes[1].directory.join("not-ours");
    let coming = std::fs::read_dir(&nodes[1].directory).unwrap().next();
    let coming = coming.unwrap().unwrap().path();
    std::fs::write(&other, "x").unwrap();
    // Simulates a crash: the file exists, and its writer does not.
    let dead = coming.with_extension("dead.part");
    std::fs::copy(&coming, &dead).unwrap();
    let config = nodes[1].transport.config().clone();
    let again = Transport::new(config, Network::new().custom(|_, _| unreachable!())).unwrap();
    assert_eq!(again.id(), 2);
    let there = [dead, other, coming].map(|path| path.exists());
    assert_eq!(there, [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_respect_the_bandwidth_limit() {
    let nodes = Cluster::default()
        .start_with(Over::Iroh, 2, |config| {
            config.snapshot.bytes_per_second = Some(8 * MIB as u64);
        })
        .await;
    let peer = nodes[0].transport.peer(2).unwrap();
    let began = Instant::now();
    let source = Cursor::new(vec![0; 5 * MIB]);
    soon(peer.snapshot(snapshot("slow", 5 * MIB, source)))
        .await
        .unwrap();
    // The first MiB is sent at once, and each further MiB an eighth of a second later.
    assert!(
        began.elapsed() >= Duration::from_millis(490),
        "{:?}",
        began.elapsed()
    );
    let status = &nodes[0].transport.status()[0].classes[Class::Snapshot.index()];
    assert_eq!(status.sent_messages, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_a_snapshot_is_valid_only_in_its_term() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let peer = nodes[0].transport.peer(2).unwrap();
    let content = bytes(4, MIB + 1);
    // The engine's answer may have been a refusal because another candidate had stood for election. When the same
    // leader is elected again in a later term, it sends the snapshot again.
    for (term, engine_has_seen) in [(5, 1), (5, 1), (7, 2)] {
        let source = Cursor::new(content.clone());
        let outgoing = OutgoingSnapshot {
            term,
            ..snapshot("same", content.len(), source)
        };
        let response = soon(peer.snapshot(outgoing)).await.unwrap();
        assert_eq!(response.term, term);
        assert_eq!(lock(&nodes[1].engine.snapshots).len(), engine_has_seen);
    }
}

/// Uploads `chunks` chunks by hand, and keeps the stream open. Returns the sender of further parts and the stream of
/// answers.
async fn upload(
    client: &RaftClient,
    id: &str,
    content: &[u8],
    chunks: usize,
) -> (Sender<SnapshotPart>, Streaming<SnapshotProgress>) {
    let (sender, stream) = Streaming::strict_channel(chunks + 1);
    sender.send(begin(id, content.len())).await.unwrap();
    for place in 0..chunks {
        let chunk = SnapshotPart::Chunk(chunk(content, place * MIB));
        sender.send(chunk).await.unwrap();
    }
    let opening = async { client.snapshot(&Context::background(), stream).await };
    let mut answers = soon(opening).await.unwrap();
    for place in 0..=chunks {
        let there = soon(answers.next()).await.unwrap().unwrap();
        assert_eq!(there, SnapshotProgress::Received((place * MIB) as u64));
    }
    (sender, answers)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_cannot_finish_a_snapshot() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let client = client(&nodes[0], &nodes[1]).await;
    let content = bytes(5, MIB);
    let (parts, mut answers) = upload(&client, "removed", &content, 1).await;
    nodes[1].transport.remove_member(1);
    parts.send(SnapshotPart::End(end(&content))).await.unwrap();
    let refused = soon(answers.next()).await.unwrap().unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert_eq!(lock(&nodes[1].engine.snapshots).len(), 0);
}

const UPLOADED_BYTES: usize = 8 * MIB;

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_resumes_although_hashing_its_first_part_takes_long() {
    let nodes = Cluster::default()
        .start_with(Over::Iroh, 2, |config| {
            config.snapshot.idle_timeout = Duration::from_secs(1);
            config.snapshot.give_up_after = Duration::from_secs(2);
        })
        .await;
    let content = bytes(6, UPLOADED_BYTES + 1);
    let client = client(&nodes[0], &nodes[1]).await;
    drop(upload(&client, "long", &content, UPLOADED_BYTES / MIB).await);
    let peer = nodes[0].transport.peer(2).unwrap();
    // Reading the part that the receiver already has takes a long time.
    let source = Source {
        content: Cursor::new(content.clone()),
        read: |at| {
            if at <= UPLOADED_BYTES as u64 {
                std::thread::sleep(Duration::from_millis(300));
            }
        },
    };
    soon(peer.snapshot(snapshot("long", content.len(), source)))
        .await
        .unwrap();
    let arrived = lock(&nodes[1].engine.snapshots).pop().unwrap();
    assert_eq!(arrived.3, blake3::hash(&content));
}

/// A source that never returns data.
struct Stuck;

impl AsyncRead for Stuck {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut TaskContext<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncSeek for Stuck {
    fn start_seek(self: Pin<&mut Self>, _: SeekFrom) -> io::Result<()> {
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut TaskContext<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(0))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_upload_times_out() {
    let nodes = Cluster::default()
        .start_with(Over::Iroh, 2, |config| {
            config.snapshot.idle_timeout = Duration::from_millis(400);
            config.snapshot.give_up_after = Duration::from_secs(1);
        })
        .await;
    let peer = nodes[0].transport.peer(2).unwrap();
    let stuck = soon(peer.snapshot(snapshot("stuck", MIB, Stuck))).await;
    assert!(matches!(stuck, Err(SendError::Timeout(_))), "{stuck:?}");

    // The remote engine never reports the result, and the member is removed here.
    nodes[1].engine.log_paused.send_replace(true);
    let source = Cursor::new(vec![0; MIB]);
    let sending = tokio::spawn(async move { peer.snapshot(snapshot("late", MIB, source)).await });
    soon(async {
        while nodes[0].transport.status()[0].classes[Class::Snapshot.index()].sent_messages < 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    nodes[0].transport.remove_member(2);
    let removed = soon(sending).await.unwrap();
    assert!(
        matches!(removed, Err(SendError::Unreachable(_))),
        "{removed:?}"
    );
}
