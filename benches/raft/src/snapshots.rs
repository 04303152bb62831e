//! Snapshots: upload speed compared with raw iroh, and the effect of an upload on the cluster.

use std::{
    io::{self, Cursor, SeekFrom},
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use blixard_bench::quantile;
use blixard_raft_transport::{
    Engine, MemberId, OutgoingSnapshot, RaftMessage, ReceivedSnapshot, TransportConfig,
};
use blixard_rpc::Result;
use futures_util::future::join;
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

use crate::{
    MIB, Outcome, Plan,
    commits::{CLIENTS, load, load_while},
    nodes::{BESIDE, Cluster, Sites},
    raw::Pair,
    report::{
        Report,
        Unit::{Count, MibPerSecond, Millis, Percent, Times},
    },
};

/// Source that repeats one MiB from memory, so that the sender's disk does not affect the result.
struct Source {
    chunk: Cursor<Vec<u8>>,
    place: u64,
}

impl Source {
    fn new() -> Self {
        Self {
            chunk: Cursor::new(vec![7; MIB as usize]),
            place: 0,
        }
    }
}

impl AsyncRead for Source {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let offset = (self.place % MIB) as usize;
        let part = &self.chunk.get_ref()[offset..];
        let length = part.len().min(buffer.remaining());
        buffer.put_slice(&part[..length]);
        self.place += length as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for Source {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        if let SeekFrom::Start(place) = position {
            self.place = place;
        }
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.place))
    }
}

fn snapshot(id: &str, total_bytes: u64) -> OutgoingSnapshot<Source> {
    OutgoingSnapshot {
        id: id.to_owned(),
        term: 1,
        payload: Default::default(),
        total_bytes,
        source: Source::new(),
    }
}

/// Engine that records when a snapshot arrives and discards it.
#[derive(Default)]
pub(crate) struct Sink {
    given: Mutex<Option<Instant>>,
}

impl Sink {
    fn take(&self) -> Option<Instant> {
        self.given
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}

impl Engine for Sink {
    async fn snapshot(&self, _: MemberId, _: ReceivedSnapshot) -> Result<RaftMessage> {
        *self.given.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        Ok(RaftMessage::default())
    }
}

/// Measures one upload at a time, and a raw upload for comparison.
pub(crate) async fn upload(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let bytes = plan.snapshot_bytes;
    let raw = Pair::connect().await?;
    let mut pairs = Vec::new();
    for mode in &plan.over {
        let sites = Sites::new()?;
        let (here, there) = (
            sites.site(1, *mode, |_| {}).await?,
            sites.site(2, *mode, |_| {}).await?,
        );
        let (from, sink) = (here.transport.clone(), Arc::new(Sink::default()));
        let running = [
            here.serve(Arc::new(Sink::default()))?,
            there.serve(Arc::clone(&sink))?,
        ];
        pairs.push((*mode, from, sink, running, sites));
    }
    for round in 0..plan.rounds.min(3) {
        let raw_rate = raw.upload(bytes).await?;
        let what = "snapshot, loopback";
        report.add(what, MibPerSecond, "raw iroh", raw_rate / MIB as f64);
        for (mode, from, sink, ..) in &pairs {
            let peer = from.peer(2).ok_or("2 is a member")?;
            let snapshot = snapshot(&format!("snapshot {round}"), bytes);
            let began = Instant::now();
            // The upload runs in its own task, like the raw upload.
            tokio::spawn(async move { peer.snapshot(snapshot).await }).await??;
            // The time ends when the engine receives the snapshot. The engine's own work is not part of the measurement.
            let given = sink.take().ok_or("it was not given to the engine")?;
            let rate = bytes as f64 / (given - began).as_secs_f64();
            report.add(what, MibPerSecond, mode.name(), rate / MIB as f64);
            report.add(
                "- compared with a raw iroh upload",
                Times,
                mode.name(),
                rate / raw_rate,
            );
        }
    }
    Ok(())
}

/// Shortest election timeout during an upload.
const ELECTION: Duration = Duration::from_millis(300);

/// Measures heartbeats, elections and the write rate while the leader uploads a snapshot.
///
/// With few clients, the processors are partly idle, and heartbeats wait for the snapshot only. With many clients, the processors are busy.
pub(crate) async fn beside(plan: &Plan, report: &mut Report) -> Outcome<()> {
    for mode in &plan.over {
        let cluster = Cluster::start(*mode, ELECTION, |_| {}).await?;
        let name = mode.name();
        for clients in [FEW, CLIENTS] {
            let mut beats = [Vec::new(), Vec::new()];
            let mut elections = 0;
            let mut add = |what: &str, unit, value| {
                let what = format!("snapshot while {clients} clients write{what}");
                report.add(&what, unit, name, value);
            };
            for round in 0..plan.rounds.min(3) {
                let id = format!("{clients} {round}");
                let bytes = plan.snapshot_bytes;
                let seen = Seen::of(&cluster, clients, bytes, &id, plan.time).await?;
                add("", MibPerSecond, seen.snapshot_rate);
                add(": decrease of the write rate", Percent, seen.lost_percent);
                elections += seen.elections;
                for (all, these) in beats.iter_mut().zip(seen.beats) {
                    all.extend(these);
                }
            }
            let [before, beside] = beats.map(|beats| quantile(&beats, 0.99));
            add(": heartbeat p99 before the snapshot", Millis, before);
            add(": heartbeat p99", Millis, beside);
            add(": elections", Count, elections as f64);
        }
        cluster.stop().await;
    }
    Ok(())
}

/// Number of clients that leave the processors partly idle.
const FEW: usize = 16;

/// Measures the same over 100 Mbit/s with a quarter of the data. Snapshots may use 80 % of the bandwidth.
pub(crate) async fn narrow(plan: &Plan, report: &mut Report) -> Outcome<()> {
    for mode in &plan.over {
        let limit = |config: &mut TransportConfig| {
            config.snapshot.bytes_per_second = Some(10_000_000);
        };
        let cluster = Cluster::start_at(Sites::over_link()?, *mode, ELECTION, limit).await?;
        let seen = Seen::of(&cluster, FEW, plan.snapshot_bytes / 4, "", plan.time).await?;
        let [before, beside] = seen.beats.map(|beats| quantile(&beats, 0.99));
        for (what, unit, value) in [
            ("snapshot", MibPerSecond, seen.snapshot_rate),
            ("heartbeat p99 before the snapshot", Millis, before),
            ("heartbeat p99", Millis, beside),
            ("elections", Count, seen.elections as f64),
        ] {
            let what = format!("100 Mbit/s, 20 ms: {what}");
            report.add(&what, unit, mode.name(), value);
        }
        cluster.stop().await;
    }
    Ok(())
}

/// Observations during an upload from the leader to a follower while clients write.
struct Seen {
    snapshot_rate: f64,
    lost_percent: f64,
    /// Round-trip times of heartbeats before and during the upload.
    beats: [Vec<f64>; 2],
    elections: u64,
}

impl Seen {
    async fn of(
        cluster: &Cluster,
        clients: usize,
        bytes: u64,
        id: &str,
        time: Duration,
    ) -> Outcome<Self> {
        let leader = cluster.leader().await?;
        let to = *leader.raft.node_id() % 3 + 1;
        load(&leader.raft, clients, time / 4).await?;
        leader.beats.take();
        let writes = load(&leader.raft, clients, time).await?.len();
        let before = writes as f64 / time.as_secs_f64();
        let alone = leader.beats.take();
        let term = cluster.term();
        let peer = leader.transport.peer(to).ok_or("it is a member")?;
        let began = Instant::now();
        let ended = Arc::new(AtomicBool::new(false));
        let flowing = async {
            let id = format!("{BESIDE} {id}");
            let sent = peer.snapshot(snapshot(&id, bytes)).await;
            ended.store(true, Ordering::Relaxed);
            (sent, began.elapsed())
        };
        let writing = async {
            let ended = Arc::clone(&ended);
            let goes_on = move || !ended.load(Ordering::Relaxed);
            let writes = load_while(&leader.raft, clients, goes_on).await?.len();
            Outcome::Ok(writes as f64 / began.elapsed().as_secs_f64())
        };
        let ((sent, took), rate) = join(flowing, writing).await;
        sent?;
        Ok(Self {
            snapshot_rate: bytes as f64 / took.as_secs_f64() / MIB as f64,
            lost_percent: (1.0 - rate? / before) * 100.0,
            beats: [alone, leader.beats.take()],
            elections: cluster.term() - term,
        })
    }
}
