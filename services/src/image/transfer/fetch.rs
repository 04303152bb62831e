//! [`Fetch`]: transfer of one image from all nodes that have parts of it. [`Plan`] decides which piece is requested
//! from which node.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use blixard_rpc::{Code, Result, Status};
use bytes::Bytes;
use iroh::{EndpointAddr, endpoint::Connection};
use iroh_blobs::{
    Hash,
    api::{Store, blobs::Bitfield},
    protocol::{ChunkRanges, ChunkRangesExt as _},
};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::timeout,
};

use super::{
    network::{Failed, Located, Net, get, get_piece, local, next_response},
    peer::{Peer, PeerState},
    pieces::{Bits, Pieces},
    plan::Plan,
    speed::Speed,
    view::{MAX_SOURCES, Parts, View},
};
use crate::image::{
    messages::Progress,
    validate::{self, MAX_IMAGE_BYTES, Word, hex},
};

/// Time after which a transfer fails if no node sends any data.
pub(crate) const PATIENCE: Duration = Duration::from_secs(45);
/// Size of the header, which is fetched first to check the format of the image.
pub(crate) const HEADER_BYTES: u64 = 64 << 10;

/// Information about an image that is available before most of its data has arrived.
#[derive(Debug)]
pub(crate) struct Beginning {
    pub(crate) size_bytes: u64,
    pub(crate) header: Bytes,
    /// Nodes that may fetch the image, as reported by a provider. `None` as long as no provider has reported them.
    pub(crate) readers: Option<Vec<String>>,
}

/// Transfer of one image to this node.
pub(crate) struct Fetch {
    net: Net,
    store: Store,
    hash: Hash,
    view: Arc<View>,
    peers: BTreeMap<Word, Peer>,
    tasks: JoinSet<(Word, Event)>,
    /// Set as soon as the header of the image has arrived.
    plan: Option<Plan>,
    /// Task that fetches each piece.
    fetching: BTreeMap<usize, AbortHandle>,
    readers: Option<Vec<String>>,
    /// Whether a provider has reported the readers, or is known not to report them.
    has_report: bool,
    started_with: u64,
    size_bytes: u64,
    /// Number of received bytes when data last arrived.
    gained: u64,
    /// Time since data last arrived. Does not include time in which this process was suspended.
    waited: Duration,
    stepped: Instant,
    speed: Speed,
}

/// Result of a task, for the node that it communicates with.
enum Event {
    Joined(Result<Connection, Failed>, Located),
    Located(Located),
    /// The number identifies the connection.
    Ends(usize, Result<(), Failed>),
    Piece(usize, usize, Result<Duration, Failed>),
}

impl Fetch {
    pub(crate) fn new(net: Net, store: Store, hash: Word, view: Arc<View>) -> Self {
        Self {
            net,
            store,
            hash: Hash::from_bytes(hash),
            view,
            peers: BTreeMap::new(),
            tasks: JoinSet::new(),
            plan: None,
            fetching: BTreeMap::new(),
            readers: None,
            has_report: false,
            started_with: 0,
            size_bytes: 0,
            gained: 0,
            waited: Duration::ZERO,
            stepped: Instant::now(),
            speed: Speed::default(),
        }
    }

    /// Returns the nodes that may fetch the image, as far as providers have reported them.
    pub(crate) fn readers(&self) -> Option<&Vec<String>> {
        self.readers.as_ref()
    }

    /// Determines the size and the header of the image, from data that is already stored or from a provider.
    pub(crate) async fn begin(&mut self) -> Result<Beginning> {
        let mut is_asked = false;
        loop {
            let here = match self.observe().await {
                // After a failed write, the store ends observations without a reason. The request in flight knows the reason.
                Err(_) if is_asked => {
                    is_asked = !self.step().await?;
                    continue;
                }
                here => here?,
            };
            if let Some(size_bytes) = here.validated_size() {
                let header = 0..HEADER_BYTES.min(size_bytes);
                if ChunkRanges::bytes(header.clone()).is_subset(&here.ranges) {
                    if size_bytes > MAX_IMAGE_BYTES {
                        return Err(Status::invalid_argument(format!(
                            "the image has {size_bytes} bytes, but the limit is {MAX_IMAGE_BYTES}"
                        )));
                    }
                    let read = self.store.export_ranges(self.hash, header).concatenate();
                    let header = read.await.map_err(|error| local(&error))?;
                    self.size_bytes = size_bytes;
                    self.started_with = here.total_bytes();
                    return Ok(Beginning {
                        size_bytes,
                        header: header.into(),
                        readers: self.readers.clone(),
                    });
                }
            }
            is_asked = is_asked || self.ask_for_ends();
            if self.step().await? {
                is_asked = false;
            }
        }
    }

    /// Requests both ends of the image from a provider. The last chunk proves the size, and the first bytes contain
    /// the header.
    fn ask_for_ends(&mut self) -> bool {
        let mut live = self.peers.iter().filter(|(_, peer)| peer.has_ends());
        let Some((key, connection, received)) = live.find_map(|(key, peer)| {
            Some((*key, peer.connection()?.clone(), Arc::clone(&peer.received)))
        }) else {
            return false;
        };
        let ends = ChunkRanges::bytes(..HEADER_BYTES) | ChunkRanges::last_chunk();
        let (store, hash) = (self.store.clone(), self.hash);
        self.tasks.spawn(async move {
            let over = connection.stable_id();
            let got = get(&store, connection, hash, ends, &received).await;
            (key, Event::Ends(over, got))
        });
        true
    }

    /// Fetches the remaining data. Returns when the image is complete.
    pub(crate) async fn run(&mut self) -> Result<()> {
        let pieces = Pieces::of(self.size_bytes);
        let here = self.observe().await?;
        let mut bits = Bits::none(pieces);
        for piece in 0..pieces.count() {
            if ChunkRanges::bytes(pieces.bytes(piece)).is_subset(&here.ranges) {
                bits.add(piece);
            }
        }
        let mut plan = Plan::new(pieces, self.net.me(), bits, Instant::now());
        for (key, peer) in &self.peers {
            if peer.connection().is_some() {
                plan.update_provider(*key, peer.has(pieces));
            }
        }
        self.plan = Some(plan);
        // Sync the store after the first data, so that a transfer can be resumed after a crash.
        let mut is_known = false;
        while self.ask() || self.awaits_report() {
            self.step().await?;
            if !is_known && self.received() > 0 {
                is_known = true;
                self.store.sync_db().await.map_err(|error| local(&error))?;
            }
        }
        self.tasks.shutdown().await;
        let here = self.observe().await?;
        if !here.is_complete() {
            return Err(Status::internal(
                "the store does not have the complete image although all pieces have arrived: get it again",
            ));
        }
        self.say();
        Ok(())
    }

    /// Returns whether the transfer waits for the readers, which the content can overtake. Without
    /// them, only this node may read the image. A provider that stays connected may never report.
    fn awaits_report(&self) -> bool {
        let mut connections = self.peers.values().filter_map(Peer::connection);
        !self.has_report
            && (self.waited < PATIENCE - STEP || connections.all(|it| it.close_reason().is_some()))
    }

    /// Requests pieces from all available providers. Returns whether any piece is missing.
    fn ask(&mut self) -> bool {
        let Some(plan) = &mut self.plan else {
            return true;
        };
        let (now, pieces) = (Instant::now(), plan.pieces());
        // Assign one piece per provider in each round, so that rare pieces are not all requested from the first
        // provider.
        let mut asked = true;
        while std::mem::take(&mut asked) {
            for (key, peer) in &self.peers {
                let Some(connection) = peer.connection() else {
                    continue;
                };
                let Some(piece) = plan.next(key, now) else {
                    continue;
                };
                asked = true;
                let (store, hash, key) = (self.store.clone(), self.hash, *key);
                let (connection, received) = (connection.clone(), Arc::clone(&peer.received));
                let bytes = pieces.bytes(piece);
                let fetching = self.tasks.spawn(async move {
                    let over = connection.stable_id();
                    let got = get_piece(&store, connection, hash, bytes, &received).await;
                    (key, Event::Piece(over, piece, got))
                });
                // Data that the previous task has received stays in the store.
                if let Some(before) = self.fetching.insert(piece, fetching) {
                    before.abort();
                }
            }
        }
        self.view.show(Parts {
            pieces,
            here: plan.here().clone(),
            coming: plan.coming(),
        });
        !plan.is_done()
    }

    /// Waits for the next event, or for a short time. Returns whether a request for the ends of the image has ended.
    async fn step(&mut self) -> Result<bool> {
        for provider in self.view.named() {
            self.meet(provider, true);
            self.waited = Duration::ZERO;
        }
        let mut ended = false;
        match timeout(TICK, self.tasks.join_next()).await {
            Ok(Some(Ok((key, event)))) => {
                ended = matches!(event, Event::Ends(..));
                self.happened(key, event)?;
            }
            Ok(Some(Err(error))) if error.is_panic() => {
                return Err(Status::internal(
                    "a task of the image transfer has panicked",
                ));
            }
            Ok(None) => tokio::time::sleep(TICK).await,
            // Nothing happened, or an aborted task has ended.
            Ok(Some(Err(_))) | Err(_) => {}
        }
        if self.speed.is_due() {
            self.look();
            self.say();
        }
        self.give_up()?;
        Ok(ended)
    }

    fn happened(&mut self, key: Word, event: Event) -> Result<()> {
        match event {
            Event::Joined(Ok(connection), located) => {
                if let Some(peer) = self.peers.get_mut(&key) {
                    peer.state = PeerState::Live(connection);
                }
                self.located(key, located)
            }
            // A denied `Locate` call contains the reason, even if the connection for content failed as well.
            Event::Joined(Err(_), Located::Refused(why)) => self.failed(key, Failed::Refused(why)),
            Event::Joined(Err(failed), _) => self.failed(key, failed),
            Event::Located(located) => self.located(key, located),
            Event::Ends(_, Ok(())) => {
                self.delivered(key);
                Ok(())
            }
            Event::Ends(over, Err(failed)) => self.failed_over(key, over, failed),
            Event::Piece(_, piece, Ok(took)) => {
                if let Some(plan) = &mut self.plan {
                    plan.piece_arrived(piece, &key, took, Instant::now());
                }
                self.delivered(key);
                Ok(())
            }
            Event::Piece(over, piece, Err(failed)) => {
                if let Some(plan) = &mut self.plan {
                    plan.piece_failed(piece, &key);
                }
                let peer = self.peers.get_mut(&key);
                if matches!(failed, Failed::Missing) && peer.is_some_and(Peer::misses) {
                    return Ok(());
                }
                self.failed_over(key, over, failed)
            }
        }
    }

    /// Contacts nodes again that did not respond. Called twice a second.
    fn look(&mut self) {
        let now = Instant::now();
        let mut due = Vec::new();
        for (key, peer) in &mut self.peers {
            match &peer.state {
                PeerState::Live(_) if peer.locate_task.is_none() => {
                    let (net, address, key) = (self.net.clone(), peer.address.clone(), *key);
                    let hash = self.hash;
                    peer.locate_task = Some(self.tasks.spawn(async move {
                        (key, Event::Located(net.locate(&address, hash).await))
                    }));
                }
                PeerState::Paused(until) if *until <= now => due.push(*key),
                _ => {}
            }
        }
        due.into_iter().for_each(|key| self.join(key));
    }

    /// Adds a node that may have parts of the image.
    fn meet(&mut self, address: EndpointAddr, is_named: bool) {
        let key = *address.id.as_bytes();
        if let Some(peer) = self.peers.get_mut(&key) {
            if is_named {
                peer.named(address);
            }
        } else if key != self.net.me() && self.peers.len() < MAX_SOURCES {
            self.peers.insert(key, Peer::new(address, is_named));
            self.join(key);
        }
    }

    fn join(&mut self, key: Word) {
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        peer.state = PeerState::Joining;
        let (net, address, hash) = (self.net.clone(), peer.address.clone(), self.hash);
        self.tasks.spawn(async move {
            let locating = net.locate(&address, hash);
            let (located, dialled) = tokio::join!(locating, net.dial(address.clone()));
            (key, Event::Joined(dialled.map_err(Failed::Silent), located))
        });
    }

    /// Processes a response to `Locate`.
    fn located(&mut self, key: Word, located: Located) -> Result<()> {
        let Some(peer) = self.peers.get_mut(&key) else {
            return Ok(());
        };
        peer.locate_task = None;
        if peer.connection().is_none() {
            return Ok(());
        }
        self.has_report |= matches!(located, Located::Unsupported);
        match located {
            Located::Here(mut response, responses) => {
                let next = async move { (key, Event::Located(next_response(responses).await)) };
                peer.locate_task = Some(self.tasks.spawn(next));
                let readers = std::mem::take(&mut response.readers);
                let others = std::mem::take(&mut response.others);
                // A node that has only started to fetch the image does not know its readers yet. A list with readers
                // replaces an empty list.
                let is_known = response.size_bytes > 0;
                self.has_report |= is_known;
                peer.set_response(*response);
                if let Some(plan) = &mut self.plan {
                    plan.update_provider(key, peer.has(plan.pieces()));
                }
                if is_known
                    && self.readers.as_ref().is_none_or(Vec::is_empty)
                    && let Ok(readers) = validate::readers(readers)
                {
                    self.readers = Some(readers);
                }
                for other in others.iter().take(MAX_SOURCES) {
                    if let Ok(other) = validate::address(other)
                        && let Some(other) = self.net.reported(other)
                    {
                        self.meet(other, false);
                    }
                }
                Ok(())
            }
            // The reported pieces are outdated.
            Located::Silent | Located::Unsupported if peer.fetches() => self.failed(
                key,
                Failed::Silent("it does not report its pieces any more".into()),
            ),
            Located::Silent | Located::Unsupported => {
                if let Some(plan) = &mut self.plan
                    && !plan.knows(&key)
                {
                    plan.update_provider(key, peer.has(plan.pieces()));
                }
                Ok(())
            }
            Located::Refused(why) => self.failed(key, Failed::Refused(why)),
        }
    }

    fn delivered(&mut self, key: Word) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.delivered();
        }
    }

    /// Handles a failed request. The failure is ignored if the node has a new connection since then.
    fn failed_over(&mut self, key: Word, connection: usize, failed: Failed) -> Result<()> {
        let now = self.peers.get(&key).and_then(Peer::connection);
        let is_now = now.is_some_and(|now| now.stable_id() == connection);
        if is_now || matches!(failed, Failed::Lied | Failed::Local(_)) {
            self.failed(key, failed)?;
        }
        Ok(())
    }

    fn failed(&mut self, key: Word, failed: Failed) -> Result<()> {
        if matches!(failed, Failed::Lied) {
            tracing::warn!(peer = hex(&key), hash = %self.hash, "a node sent wrong data for an image and is not used any more");
        }
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.failed(failed)?;
        }
        if let Some(plan) = &mut self.plan {
            plan.remove_provider(&key);
        }
        Ok(())
    }

    /// Returns an error if no node can provide the image, or if no data has arrived for too long.
    fn give_up(&mut self) -> Result<()> {
        let received = self.received();
        let elapsed = std::mem::replace(&mut self.stepped, Instant::now()).elapsed();
        self.waited += elapsed.min(STEP);
        if received > self.gained {
            self.gained = received;
            self.waited = Duration::ZERO;
        }
        // Nodes reported by peers are ignored here, because they get the image from other nodes as well.
        let mut named = self.peers.values().filter(|peer| peer.is_named);
        let all_excluded = named.all(Peer::is_excluded)
            && !self.peers.values().any(|peer| peer.connection().is_some());
        if !all_excluded && self.waited < PATIENCE || !self.view.is_over() {
            return Ok(());
        }
        let whys = self.peers.iter().filter_map(|(key, peer)| {
            let why = peer.why.as_ref()?;
            Some(format!("{}: {}", &hex(key)[..10], why.message()))
        });
        let whys: Vec<String> = whys.take(4).collect();
        let whys = if whys.is_empty() {
            String::new()
        } else {
            format!(" ({})", whys.join("; "))
        };
        let kept = self.started_with + received;
        let asked = self.peers.len();
        if asked == 0 {
            return Err(Status::invalid_argument(
                "the image has no provider other than this node",
            ));
        }
        let all_are = |code: Code| {
            let mut peers = self.peers.values().filter(|peer| peer.is_named);
            all_excluded
                && peers.all(|peer| peer.why.as_ref().is_some_and(|why| why.code() == code))
        };
        Err(if all_are(Code::NotFound) {
            Status::not_found(format!("none of {asked} nodes has the image{whys}"))
        } else if all_are(Code::PermissionDenied) {
            Status::permission_denied(format!(
                "none of {asked} nodes gives the image to this one: have them give its key the role{whys}"
            ))
        } else {
            Status::unavailable(format!(
                "none of {asked} nodes provides the image any more{whys}; {kept} bytes are kept, and the same call resumes the transfer"
            ))
        })
    }

    fn received(&self) -> u64 {
        let of = |peer: &Peer| peer.received.load(Ordering::Relaxed);
        self.peers.values().map(of).sum()
    }

    fn say(&mut self) {
        let received = self.received();
        let bytes_per_second = self.speed.now(received);
        let sources = self.peers.iter().map(|(key, peer)| peer.source(key));
        // As long as the size is not known, no progress is reported.
        let done_bytes = (self.started_with + received).min(self.size_bytes);
        self.view.progress.send_replace(Progress {
            done_bytes,
            total_bytes: self.size_bytes,
            bytes_per_second,
            sources: sources.collect(),
        });
    }

    async fn observe(&self) -> Result<Bitfield> {
        let observed = self.store.observe(self.hash).await;
        observed.map_err(|error| local(&error))
    }
}

const TICK: Duration = Duration::from_millis(100);
/// Maximum time that one step adds to the waiting time. A longer step means that the process was suspended.
const STEP: Duration = Duration::from_secs(1);
