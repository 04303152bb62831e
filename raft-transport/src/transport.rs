//! [`Transport`]: the members of a cluster and the connections to them.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use blixard_rpc::{Code, Result, Status, middleware::Caller, runner::Mode};
use blixard_services::{node::Condition, raft::RaftServer};

use crate::{
    config::TransportConfig,
    engine::Engine,
    health::Standing,
    inbound::Inbound,
    member::{Member, MemberId},
    metrics::{self, PeerStatus},
    network::Network,
    peer::Peer,
    state::{Common, EventSink, Handle, TransportState, lock},
};

/// Members of a cluster and the connections to them. An engine sends and receives through this type.
///
/// Create the transport first, then create the engine with its [peers](Self::peer), and then [serve](Self::server) the engine. Clones, and
/// the [`Peer`]s of a transport, share the same state. After the last of these handles is dropped, no queued message is sent.
#[derive(Clone)]
pub struct Transport(Arc<Handle>);

impl Transport {
    /// Creates a transport without members.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the invalid setting.
    pub fn new(config: TransportConfig, network: Network) -> Result<Self> {
        config.check()?;
        let common = Common::new(&config, network);
        Self::with(config, &common)
    }

    /// Creates the transport of a further Raft group, which has its own name, members and mode. Serve the groups with [`Groups`](crate::Groups).
    ///
    /// Members with the same address share their connections, so the priorities of the classes apply across the groups. The groups also share
    /// the settings `redial` and `snapshot.bytes_per_second` of the first transport.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the invalid setting.
    pub fn group(&self, config: TransportConfig) -> Result<Self> {
        config.check()?;
        Self::with(config, &self.shared().common)
    }

    fn with(config: TransportConfig, common: &Arc<Common>) -> Result<Self> {
        common.pools.network().check(config.mode)?;
        Ok(Self(Arc::new(Handle(TransportState::new(config, common)))))
    }

    /// Creates the service that receives requests for `engine`. Add the service to the router. A router takes one such service; for
    /// several groups, use [`Groups`](crate::Groups).
    ///
    /// Members call this service without a ticket. To let them call other services too, give the router a rule such as
    /// [`members_only`](Self::members_only).
    ///
    /// [Events](Engine::event) are reported to the first engine that is served, as long as that engine exists.
    #[must_use]
    pub fn server<E: Engine>(&self, engine: Arc<E>) -> RaftServer<Inbound<E>> {
        RaftServer::new(self.inbound(engine)).for_known_peers(Inbound::knows)
    }

    /// Returns the rule that admits the current members, including this one, to all services of a router:
    /// `router.layer(Authorize::new(transport.members_only()))`.
    ///
    /// The rule is a function, so a rule that also admits clients can call it.
    pub fn members_only(&self) -> impl Fn(&Caller<'_>) -> Result<()> + Clone + Send + Sync + use<> {
        let shared = Arc::clone(self.shared());
        move |caller| {
            if shared.knows(caller.peer()) {
                return Ok(());
            }
            Err(with_remedy(shared.refuse_stranger(caller.peer())))
        }
    }

    pub(crate) fn inbound<E: Engine>(&self, engine: Arc<E>) -> Inbound<E> {
        let sink: Arc<dyn EventSink> = Arc::<E>::clone(&engine);
        self.shared()
            .set_sink(Arc::downgrade(&sink) as Weak<dyn EventSink>);
        Inbound::new(Arc::clone(self.shared()), engine)
    }

    /// Returns the id of this member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.shared().config.id
    }

    /// Returns the configuration.
    #[must_use]
    pub fn config(&self) -> &TransportConfig {
        &self.shared().config
    }

    /// Returns a handle for sending to a member, or `None` if `id` is not a member.
    #[must_use]
    pub fn peer(&self, id: MemberId) -> Option<Peer> {
        let state = self.shared().peer(id)?;
        Some(Peer::new(Arc::clone(&self.0), state))
    }

    /// Returns the other members, ordered by id.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let peers = self.shared().peers();
        peers.iter().map(|peer| peer.member.clone()).collect()
    }

    /// Adds a member, or updates its addresses and its identity. An update reopens the streams to the member. A member with the id of this
    /// transport only sets the identity with which it calls its own services.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if:
    /// - another member has the same key or certificate name;
    /// - the member has no identity, or a gRPC address without TLS, which cannot authenticate callers. Both are allowed with `insecure`.
    pub fn set_member(&self, member: Member) -> Result<()> {
        if member.id == self.id() {
            if let Some(caller) = member.caller() {
                *lock(&self.shared().own) = caller;
            }
            return Ok(());
        }
        #[cfg(feature = "grpc")]
        if let Some(grpc) = &member.grpc
            && !grpc.is_tls()
            && !self.shared().config.insecure
        {
            return Err(Status::invalid_argument(format!(
                "member {} has the address {grpc}, which cannot authenticate callers without mutual TLS: use https, or, for tests, insecure = true",
                member.id
            )));
        }
        if member.keys.is_empty() && member.names.is_empty() && !self.shared().config.insecure {
            return Err(Status::invalid_argument(format!(
                "member {} has no identity: set one with `Member::iroh`, `key` or `certificate_name`",
                member.id
            )));
        }
        self.shared().set_member(member)
    }

    /// Replaces all members.
    ///
    /// # Errors
    /// Returns the errors of [`set_member`](Self::set_member). Members that precede the invalid member are already set.
    pub fn set_members(&self, members: impl IntoIterator<Item = Member>) -> Result<()> {
        let members: Vec<Member> = members.into_iter().collect();
        for known in self.members() {
            if !members.iter().any(|member| member.id == known.id) {
                self.remove_member(known.id);
            }
        }
        members
            .into_iter()
            .try_for_each(|member| self.set_member(member))
    }

    /// Removes a member. Its queued messages are dropped, and its requests are refused.
    pub fn remove_member(&self, id: MemberId) {
        self.shared().remove_member(id);
    }

    /// Returns the current mode for outgoing calls.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.shared().mode()
    }

    /// Changes the mode for outgoing calls.
    ///
    /// The other members must already serve the new mode: first change the servers to [`Mode::Dual`], and then the callers one after
    /// another. In `Dual`, calls prefer iroh and use gRPC while iroh is unavailable. Both transports must serve `grpc.health.v1`.
    ///
    /// Running calls finish on their current transport. Streams end after their messages are acknowledged, and reopen in the new mode, so
    /// no message is lost.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` and keeps the current mode if the network does not support `mode`.
    pub fn set_mode(&self, mode: Mode) -> Result<()> {
        self.shared().common.pools.network().check(mode)?;
        let changed = self
            .shared()
            .mode
            .send_if_modified(|now| std::mem::replace(now, mode) != mode);
        if changed {
            tracing::info!(
                mode = mode.name(),
                "the mode for calls to members has changed"
            );
        }
        Ok(())
    }

    /// Returns the status of the other members, ordered by id.
    #[must_use]
    pub fn status(&self) -> Vec<PeerStatus> {
        let peers = self.shared().peers();
        peers
            .iter()
            .map(|peer| PeerStatus::of(self.shared(), peer))
            .collect()
    }

    /// Returns the condition of the transport for the health of the node: degraded while at least one member is unreachable.
    #[must_use]
    pub fn condition(&self) -> Condition {
        self.condition_among(|_| true)
    }

    /// Returns the [condition](Self::condition) for those members that count, for example without the former ones.
    #[must_use]
    pub fn condition_among(&self, counts: impl Fn(u64) -> bool) -> Condition {
        let mut peers = self.status();
        peers.retain(|it| counts(it.id));
        let down = peers.iter().filter(|peer| {
            let mut classes = peer.classes.iter();
            classes.any(|it| it.standing == Standing::Down)
        });
        let network = self.shared().common.pools.network();
        let down: Vec<String> = down
            .map(|peer| {
                let state = self.shared().peer(peer.id);
                match state.and_then(|it| network.refusal(&it.member)) {
                    Some(reason) => format!("{} ({reason})", peer.id),
                    None => peer.id.to_string(),
                }
            })
            .collect();
        if down.is_empty() {
            return Condition::Serving;
        }
        Condition::Degraded(format!(
            "cannot reach these members: {}; check that they run, and that they can be reached over the mode {:?}",
            down.join(", "),
            self.mode().name()
        ))
    }

    /// Returns all metrics in the [text format of Prometheus](https://prometheus.io/docs/instrumenting/exposition_formats/).
    ///
    /// Append the text to the output of [`Metrics::render`](blixard_rpc::observe::Metrics::render).
    #[must_use]
    pub fn metrics(&self) -> String {
        metrics::render(&[self.shared()], false)
    }

    pub(crate) fn shared(&self) -> &Arc<TransportState> {
        &self.0.0
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("config", self.config())
            .field("mode", &self.mode())
            .field("members", &self.members())
            .finish_non_exhaustive()
    }
}

/// Completes the refusal of a caller that has proven its key, but is no member.
pub(crate) fn with_remedy(refusal: Status) -> Status {
    if refusal.code() != Code::PermissionDenied {
        return refusal;
    }
    let remedy =
        "to admit other clients, permit their keys before `members_only` in the rule of the server";
    Status::new(refusal.code(), format!("{}; {remedy}", refusal.message()))
}
