//! [`ConnectedPeers`]: the open connections of a server, and their events.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use futures_util::{StreamExt as _, stream};
use tokio::sync::broadcast::{self, error::RecvError};

use super::{
    activity::Activity,
    journal::Journal,
    revocable::Revocable,
    revocations::{Revocations, identity},
    session::Session,
};
use crate::{
    call::{
        Peer,
        connection::{Destination, Events, NetworkPath},
    },
    message::{Result, SizeLimits, Status},
    platform::{StateFile, text::warn},
};

/// The peers that are connected to a server, on all its transports. Clones share the list.
///
/// `server.peers()` returns the list of a running server. If handlers need it, create it first and
/// pass it to [`Router::peers`](crate::Router::peers).
///
/// The list has the peers that the server has admitted: those with its ticket, or those that its rule accepts. The server
/// asks its [`Authorize`](crate::middleware::Authorize) layers, unless [`only`](Self::only) chooses the peers. A
/// server with roles lists only peers with a role.
///
/// # Examples
/// ```
/// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{Memory, Peer};
/// # let router = blixard_rpc::Router::new();
/// use blixard_rpc::peers::ConnectedPeers;
///
/// let (peers, device) = (ConnectedPeers::new(), Peer::Key([7; 32]));
/// let connection = Memory::new(router).join(&peers, &device);
/// assert_eq!(peers.sessions()[0].peer(), &device);
/// assert_eq!(peers.revoke(&device, "the device was stolen"), 1);
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
pub struct ConnectedPeers {
    state: Arc<RwLock<State>>,
    only: Option<Arc<Filter>>,
    revocations: Arc<Revocations>,
}

type Filter = dyn Fn(&Peer) -> bool + Send + Sync;

#[derive(Default)]
struct State {
    /// All connections by their numbers, including those that are not admitted or not listed.
    open: BTreeMap<u64, Session>,

    journal: Option<Arc<Journal>>,
    /// The listed sessions of each peer, oldest first. The number orders the peers by their arrival.
    sessions: HashMap<Peer, (u64, Vec<Session>)>,
    arrivals: u64,
    has_explained: bool,
    /// These outlast their connections, so that a later flush reports the calls that were lost.
    destinations: HashMap<Peer, Destination>,
    /// Limits of the server.
    sizes: SizeLimits,
    /// Created for the first listener, because it allocates its whole buffer. Events are sent under
    /// the lock, so that they agree with the list.
    events: Option<broadcast::Sender<PeerEvent>>,
}

/// A change of [`ConnectedPeers`]. A peer can have several connections, each with its own events: after a
/// crash, its new connection may begin before the old one has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A peer has connected.
    Connected(Session),
    /// A connection has ended, for this reason. The values of its session are gone.
    Disconnected(Session, Status),
    /// The listener was too slow, and has missed this number of events. A new stream of
    /// [`ConnectedPeers::events`] begins with the current connections.
    Missed(u64),
}

/// Number of events by which a listener may lag before it gets [`PeerEvent::Missed`].
pub(super) const MAX_UNREAD_EVENTS: usize = 16_384;

/// Number of peers without a connection or a channel whose lost one-way calls are kept for a flush.
const MAX_UNFLUSHED_PEERS: usize = 16_384;

impl ConnectedPeers {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a list of those peers that `accept` accepts. Others are still served, so that they can
    /// enrol, and are listed within a second once `accept` accepts them. `Authorize` is not asked.
    ///
    /// A connection stays listed until it ends. Use [`revoke`](Self::revoke) to end it.
    pub fn only(accept: impl Fn(&Peer) -> bool + Send + Sync + 'static) -> Self {
        Self {
            only: Some(Arc::new(accept)),
            ..Self::default()
        }
    }

    /// Returns the number of peers. A peer with several connections counts once.
    #[must_use]
    pub fn len(&self) -> usize {
        self.read().sessions.len()
    }

    /// Returns whether no peer is connected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the open connections, in the order in which their peers have arrived.
    #[must_use]
    pub fn sessions(&self) -> Vec<Session> {
        self.read().all()
    }

    /// Returns the changes of the list. The stream begins with a [`PeerEvent::Connected`] for each
    /// connection that is open now.
    pub fn events(&self) -> Events<PeerEvent> {
        let mut state = self.write();
        let open = stream::iter(state.all()).map(PeerEvent::Connected);
        let sender = || broadcast::Sender::new(MAX_UNREAD_EVENTS);
        let receiver = state.events.get_or_insert_with(sender).subscribe();
        let later = stream::unfold(receiver, |mut receiver| async move {
            match receiver.recv().await {
                Ok(event) => Some((event, receiver)),
                Err(RecvError::Lagged(count)) => Some((PeerEvent::Missed(count), receiver)),
                Err(RecvError::Closed) => None,
            }
        });
        Events::new(open.chain(later))
    }

    /// [Closes](Session::close) all connections of a peer, listed or not, and returns their number. A key
    /// includes the certificates for that key. The peer may connect again.
    pub fn close(&self, peer: impl Into<Peer>, reason: &str) -> usize {
        let peer = peer.into();

        self.end(|it| peer.includes(it), &Status::unavailable(reason))
    }

    /// [Closes](Self::close) the connections of a peer, and refuses further ones with `PERMISSION_DENIED`
    /// and this reason. An address includes all its ports. The caller on a local socket includes all processes of its
    /// user; pass [`Peer::process`] for a single process.
    ///
    /// The calls of the peer also end in memory, and inside a server of tonic or axum. Channels with which the program has dialled the
    /// peer stay open.
    ///
    /// A server that was given its key or its certificate, that opens a fixed port itself, or whose socket has a path, stores the revocation
    /// before this method returns: beside its key file, with the extension
    /// `.revoked`, or else in `blixard-rpc` in the user's folder for the state of programs (`~/.local/state`). Other servers name a file with
    /// [`store_revocations`](Self::store_revocations).
    pub fn revoke(&self, peer: impl Into<Peer>, reason: &str) -> usize {
        let peer = identity(&peer.into());
        // A new connection finds this entry, or is already among the open ones.
        let reason = self.revocations.add(&peer, reason);
        self.end(|it| identity(it) == peer || peer.includes(it), &reason)
    }

    /// Undoes [`revoke`](Self::revoke), and returns whether the peer was revoked.
    pub fn reinstate(&self, peer: impl Into<Peer>) -> bool {
        self.revocations.remove(&identity(&peer.into()))
    }

    /// Keeps the revocations in this file, and applies those that it has. Call it before the server starts. It is needed for servers
    /// that know neither their key nor whether their address lasts, such as those inside tonic or axum.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the file cannot be read or written, or has a line that names no peer.
    pub fn store_revocations(&self, path: impl Into<std::path::PathBuf>) -> Result<()> {
        self.revocations.store_in(StateFile::at(path.into()), Err)
    }

    /// Reports the revocations that no file keeps from now on.
    #[cfg(feature = "grpc")]
    pub(crate) fn expect_file(&self) {
        self.revocations
            .expects_file
            .store(true, std::sync::atomic::Ordering::Relaxed);
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn is_stored(&self) -> bool {
        self.revocations.is_stored()
    }

    /// Keeps the revocations in a file that the server has chosen. The server also starts if it cannot write that file, because the
    /// revocations that it has by then come from the program or from another file, and return with each start.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn store_in(&self, file: StateFile) -> Result<()> {
        self.revocations.store_in(file, |failure| {
            warn(failure.message());
            Ok(())
        })
    }

    fn end(&self, is_meant: impl Fn(&Peer) -> bool, reason: &Status) -> usize {
        let sessions = Vec::from_iter(
            self.read()
                .open
                .values()
                .filter(|it| is_meant(it.peer()))
                .cloned(),
        );
        sessions.iter().for_each(|it| it.end(reason.clone()));
        sessions.len()
    }

    pub(crate) fn revocable(&self, peer: Peer) -> Revocable {
        Revocable {
            revocations: Arc::clone(&self.revocations),
            peer,
        }
    }

    /// Records the activity of all further connections.
    pub(crate) fn inspect(&self) {
        self.write().journal.get_or_insert_default();
    }

    pub(crate) fn journal(&self) -> Option<Arc<Journal>> {
        self.read().journal.clone()
    }

    /// Returns the incoming calls of the busiest connection of a transport.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn most_calls(&self, transport: &str) -> usize {
        let all = self.connections();
        let all = all
            .iter()
            .filter_map(|it| it.0.activity())
            .filter(|it| it.transport == transport);
        all.map(|it| it.calls().iter().filter(|call| !call.1.is_outgoing).count())
            .max()
            .unwrap_or(0)
    }

    /// Returns all connections, oldest first, and whether they are listed.
    pub(crate) fn connections(&self) -> Vec<(Session, bool)> {
        let state = self.read();
        state
            .open
            .values()
            .map(|it| (it.clone(), state.is_listed(it)))
            .collect()
    }

    /// Returns the newest connection of a peer, preferably one that can be called.
    pub(super) fn newest(&self, peer: &Peer) -> Option<Session> {
        let state = self.read();
        match &state.sessions.get(peer)?.1[..] {
            [only] => Some(only.clone()),
            all => all
                .iter()
                .max_by_key(|it| (it.is_callable(), it.lifecycle().is_ready()))
                .cloned(),
        }
    }

    pub(super) fn callable(&self) -> Vec<Peer> {
        let callable = self.sessions().into_iter().filter(Session::is_callable);
        let mut peers = Vec::from_iter(callable.map(|it| it.peer().clone()));
        peers.dedup();
        if peers.is_empty() && self.only.is_none() {
            self.explain_empty_list();
        }
        peers
    }

    /// Tells the author, once, why `call_all` reaches nobody although peers offer services.
    #[cold]
    fn explain_empty_list(&self) {
        let has_offers = self
            .connections()
            .iter()
            .any(|(session, _)| session.is_callable());
        if has_offers && !std::mem::replace(&mut self.write().has_explained, true) {
            warn(
                "`call_all` leaves out the peers that the rule of the server has not accepted; if the rule cannot tell them from strangers, as when it needs a token, choose them with `ConnectedPeers::only`",
            );
        }
    }

    pub(super) fn destination(&self, peer: &Peer) -> Destination {
        let known = self.read().destinations.get(peer).cloned();
        known.unwrap_or_else(|| self.write().destination(peer))
    }

    pub(super) fn limits(&self) -> SizeLimits {
        self.read().sizes
    }

    pub(crate) fn set_limits(&self, sizes: SizeLimits) {
        self.write().sizes = sizes;
    }

    pub(super) fn open(&self, peer: Peer, transport: &'static str) -> Session {
        let this = self.clone();
        let unlist = Box::new(move |session: &Session, reason| this.remove(session, reason));
        let mut state = self.write();
        state.arrivals += 1;
        let activity = state
            .journal
            .clone()
            .map(|it| Activity::new(peer.clone(), transport, it));
        let session = Session::new(peer, state.arrivals, activity, Some(unlist));
        state.open.insert(session.number(), session.clone());
        drop(state);
        if let Some(reason) = self.revocations.of(session.peer()) {
            session.end(reason.with_not_accepted());
        }
        session
    }

    pub(super) const fn has_filter(&self) -> bool {
        self.only.is_some()
    }

    pub(super) fn accepts(&self, peer: &Peer) -> bool {
        self.only.as_ref().is_none_or(|accept| accept(peer))
    }

    pub(super) fn list(&self, session: &Session) {
        let mut state = self.write();
        if session.lifecycle().end().is_none() {
            state.arrivals += 1;
            let (arrival, is_callable) = (state.arrivals, session.is_callable());
            let (_, sessions) = state
                .sessions
                .entry(session.peer().clone())
                .or_insert((arrival, Vec::new()));
            // A slow admission or a late enrolment can list an old connection after a new one.
            let at = sessions.partition_point(|it| it.number() < session.number());
            sessions.insert(at, session.clone());
            if is_callable {
                let newest = sessions
                    .iter()
                    .rposition(Session::is_callable)
                    .unwrap_or(at);
                sessions[..newest]
                    .iter()
                    .filter(|it| it.is_callable())
                    .for_each(Session::supersede);
            }
            let (key, lifecycle) = (state.destination(session.peer()), session.lifecycle());
            lifecycle.destination.join(&key);
            key.publish(
                is_callable
                    .then(|| lifecycle.state(NetworkPath::Other))
                    .as_ref(),
            );
            state.send(PeerEvent::Connected(session.clone()));
        }
    }

    fn remove(&self, session: &Session, reason: Status) {
        session.activity().inspect(|it| it.end(&reason));
        let mut state = self.write();
        state.open.remove(&session.number());
        if !state.is_listed(session) {
            return;
        }
        if let Some((_, sessions)) = state.sessions.get_mut(session.peer()) {
            sessions.retain(|other| other != session);
            if sessions.is_empty() {
                state.sessions.remove(session.peer());
            }
        }
        session.lifecycle().destination.publish(None);
        state.send(PeerEvent::Disconnected(session.clone(), reason));
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for ConnectedPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectedPeers")
            .field("connected", &self.len())
            .finish_non_exhaustive()
    }
}

impl State {
    fn is_listed(&self, session: &Session) -> bool {
        self.sessions
            .get(session.peer())
            .is_some_and(|it| it.1.contains(session))
    }

    fn all(&self) -> Vec<Session> {
        let mut peers = Vec::from_iter(self.sessions.values());
        peers.sort_unstable_by_key(|it| it.0);
        peers.iter().flat_map(|it| &it.1).cloned().collect()
    }

    fn destination(&mut self, peer: &Peer) -> Destination {
        let all = &mut self.destinations;
        if all.len() == all.capacity() {
            let mut unused = 0..MAX_UNFLUSHED_PEERS;
            all.retain(|_, it| {
                it.is_used() || it.has_unreported_failure() && unused.next().is_some()
            });
            all.reserve(all.len());
        }
        all.entry(peer.clone())
            .or_insert_with(Destination::one_of_many)
            .clone()
    }

    fn send(&self, event: PeerEvent) {
        if let Some(events) = &self.events {
            // Fails if nobody listens.
            let _ = events.send(event);
        }
    }
}

#[cfg(all(test, feature = "grpc"))]
mod tests {
    use super::ConnectedPeers;
    use crate::{call::Peer, platform::StateFile};

    #[test]
    fn only_a_file_that_the_author_names_must_be_writable() {
        let below_a_file = std::env::current_exe().unwrap().join("revoked");
        let (peers, stolen) = (ConnectedPeers::new(), Peer::Key([7; 32]));
        peers.revoke(&stolen, "stolen");
        peers.store_revocations(&below_a_file).unwrap_err();
        peers.store_in(StateFile::at(below_a_file)).unwrap();
        assert!(peers.reinstate(&stolen));
    }
}
