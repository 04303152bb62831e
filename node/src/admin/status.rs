//! Administration of a cluster by a client: reaches the members, and forms the cluster.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use blixard_rpc::{
    CallOptions, Channel, Code, Pool, Status,
    runner::{Carry, DualChannel, DualConfig, Migration, MigrationStrategy, Prefer},
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcPeer},
        iroh::{Endpoint, IrohConnector},
    },
};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, ListResponse},
    node::{CheckResponse, NodeHealth, NodeHealthClient, ServingState},
    status::{NodeStatus, NodeStatusClient},
};
use tokio::{sync::OnceCell, task::JoinSet, time::Instant};

use super::{current::Current, release::check_release};
use crate::{
    Failure,
    generation::Generation,
    layout::Layout,
    monitor::{carried::FOLLOWING_AGENT, probes::DISKS},
    output::say,
    relays::Relays,
    replica::api::{Node, NodeClient},
};

/// Client with the key in a folder that `init` or `join` has created.
#[derive(Debug)]
pub struct Admin {
    endpoint: Endpoint,
    distance: OnceCell<Duration>,
    generation: Arc<Generation>,
    /// Channel to each member, over iroh and gRPC.
    pub channels: BTreeMap<u64, Channel>,
}

impl Admin {
    /// Opens the client for the cluster in this folder.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder does not contain a cluster.
    pub async fn of(folder: &Path) -> Result<Self, Failure> {
        // Writes cannot be repeated, so they stay on gRPC until a move to iroh has passed its trial.
        let writes = Carry::Both(Prefer::Grpc);
        let strategy = MigrationStrategy::default()
            .service("blixard.kv.v1.KvService", writes)
            .service("raft_cluster.v1.Node", writes);
        Self::open(strategy, folder).await
    }

    /// Opens the client, with the transport that it uses if a member serves both.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder does not contain a cluster.
    pub async fn preferring(prefer: Prefer, folder: &Path) -> Result<Self, Failure> {
        Self::open(MigrationStrategy::new(Carry::Both(prefer)), folder).await
    }

    async fn open(strategy: MigrationStrategy, folder: &Path) -> Result<Self, Failure> {
        let layout = Layout::open(folder)
            .map_err(|error| format!("{}: no cluster was made here: {error}", folder.display()))?;
        Self::with_layout(strategy, &layout).await
    }

    pub(super) async fn with_layout(
        strategy: MigrationStrategy,
        layout: &Layout,
    ) -> Result<Self, Failure> {
        let folder = layout.folder();
        let network = Relays::open(folder)?.network();
        let network = network.map_err(|why| format!("{}: {why}", folder.display()))?;
        // gRPC does not pass NAT.
        let preference = Migration::new(if network.relays().is_empty() {
            strategy
        } else {
            MigrationStrategy::new(Carry::Both(Prefer::Iroh))
        });
        let endpoint = network.endpoint().secret_key(layout.client_secret()?);
        let endpoint = endpoint.bind().await?;
        let iroh = Pool::new(IrohConnector::new(endpoint.clone()).network(network));
        let [authority, certificate, key] = layout.client_certificates()?;
        let tls = ClientTls::mutual(&authority, &certificate, &key)?;
        let grpc = Pool::new(GrpcConnector::new().tls(tls).user_agent(FOLLOWING_AGENT)?);
        let mut channels = BTreeMap::new();
        for member in &layout.members {
            // A member without gRPC has the port 0.
            if layout.url(member).ends_with(":0") {
                channels.insert(member.id, Channel::new(iroh.channel(member.peer())));
                continue;
            }
            let there: GrpcPeer = layout.url(member).parse()?;
            let there = there.key(*member.key.as_bytes());
            let dual = DualChannel::with_config(
                iroh.channel(member.peer()),
                grpc.channel(there),
                DualConfig::default(),
                preference.clone(),
            );
            channels.insert(member.id, Channel::new(dual));
        }
        let generation = Arc::new(Generation::open(folder)?);
        Ok(Self {
            endpoint,
            distance: OnceCell::new(),
            channels: channels
                .into_iter()
                .map(|(id, it)| (id, Current::wrap(id, it, &generation)))
                .collect(),
            generation,
        })
    }

    /// Returns the members that say that they lead, and notes the newest generation among all answers. After an answer, the next member has
    /// as long again and `patience`, so that a dead host delays no command for long. Fails if a member runs an unsupported release.
    pub(super) async fn leaders(&self, patience: Duration) -> Result<Vec<u64>, Status> {
        let (began, mut asked, mut leaders, mut wait) =
            (Instant::now(), JoinSet::new(), Vec::new(), MAX_DISTANCE);
        for channel in self.channels.values() {
            let status = NodeStatusClient::new(channel.clone());
            asked.spawn(async move { tokio::join!(status.raft(), status.version()) });
        }
        while let Ok(Some(answer)) = tokio::time::timeout(wait, asked.join_next()).await {
            if let Ok((Ok(status), release)) = answer {
                // A member from before a recovery gets no other call than `raft`.
                if let Ok(release) = release {
                    check_release(status.id, &release.version)?;
                }
                wait = wait.min(began.elapsed() + patience);
                self.generation.learn(status.term);
                leaders.extend(status.leader.filter(|it| *it == status.id));
            }
        }
        leaders.sort_unstable();
        Ok(leaders)
    }

    /// Checks that the members of this folder are one cluster.
    ///
    /// # Errors
    ///
    /// Names the leaders if there are several.
    pub async fn check_one_leader(&self) -> Result<(), Failure> {
        // The answers of the first round may come from both sides of an election.
        if self.leaders(PATIENCE / 5).await?.len() < 2 {
            return Ok(());
        }
        tokio::time::sleep(PATIENCE / 2).await;
        match &self.leaders(PATIENCE).await?[..] {
            leaders @ [_, _, ..] => Err(format!(
                "each of the nodes {leaders:?} leads a cluster of its own: the highest term belongs to the latest recovery; stop the nodes with far lower terms"
            ).into()),
            _ => Ok(()),
        }
    }

    /// Returns the time that the nearest member has taken to connect and to answer, or zero if none
    /// answers. Time limits grow by a multiple of it.
    pub async fn distance(&self) -> Duration {
        let measure = async || {
            let (began, mut asked) = (Instant::now(), JoinSet::new());
            for channel in self.channels.values() {
                let options = CallOptions::new().deadline(MAX_DISTANCE);
                let health = NodeHealthClient::new(channel.clone()).with(options);
                asked.spawn(async move { health.check().await.map_err(|it| it.code()) });
            }
            while let Some(Ok(answer)) = asked.join_next().await {
                if answer.err().is_none_or(was_reached) {
                    return began.elapsed();
                }
            }
            Duration::ZERO
        };
        *self.distance.get_or_init(measure).await
    }

    /// Returns the options for calls that members answer at once, over the network of this client.
    pub(crate) async fn patience(&self) -> CallOptions {
        CallOptions::new().deadline(self.time_to_answer().await)
    }

    pub(super) async fn time_to_answer(&self) -> Duration {
        PATIENCE + 2 * self.distance().await
    }

    /// Returns a client of the cluster service on the first member that responds. Members that lead or reach a leader take precedence, so that a
    /// removed member is not asked.
    ///
    /// # Errors
    ///
    /// Returns the reasons if no member responds.
    pub async fn cluster(&self) -> Result<ClusterAdminClient, Failure> {
        let mut asked = JoinSet::new();
        for (id, channel) in &self.channels {
            let (id, channel) = (*id, channel.clone());
            let patience = self.patience().await;
            asked.spawn(async move {
                let mut answer = NodeStatusClient::new(channel.clone())
                    .with(patience.clone())
                    .cluster()
                    .await;
                // A removed node remembers its leader, but cannot forward a call to it.
                if let Ok(status) = &mut answer
                    && status.leader.is_some_and(|it| it != id)
                    && ClusterAdminClient::new(channel.clone())
                        .with(patience)
                        .list()
                        .await
                        .is_err()
                {
                    status.leader = None;
                }
                (id, channel, answer)
            });
        }
        let (mut without_leader, mut problems) = (None, BTreeMap::new());
        while let Some(answer) = asked.join_next().await {
            let (id, channel, answer) = answer?;
            let cluster = ClusterAdminClient::new(channel);
            match answer {
                Ok(status) if status.leader.is_some() => return Ok(cluster),
                // A node that has lost its data knows no members.
                Ok(status) if status.members.is_empty() && without_leader.is_some() => {}
                Ok(_) => without_leader = Some(cluster),
                Err(status) => drop(problems.insert(id, status)),
            }
        }
        without_leader.ok_or_else(|| no_member(&problems).into())
    }

    /// Returns whether a list may replace the members that this client knows. The list must come
    /// from a leader, and no member that it omits may lead: a node with old data lists old members.
    pub async fn trusts(&self, list: &ListResponse) -> bool {
        if list.leader.is_none() {
            return false;
        }
        let mut asked = JoinSet::new();
        for (id, channel) in &self.channels {
            if list.members.iter().all(|it| it.id != *id) {
                let status = NodeStatusClient::new(channel.clone()).with(self.patience().await);
                asked.spawn(async move { status.raft().await });
            }
        }
        let mut omitted = asked.join_all().await.into_iter().flatten();
        omitted.all(|it| it.leader != Some(it.id))
    }

    /// Closes the connections.
    pub async fn close(self) {
        self.endpoint.close().await;
    }
}

/// Returns the health of a node. Scripts ask directly after `begin` or a restart, so a node that
/// [needs a repair](needs_repair) gets a moment to learn of the election.
///
/// # Errors
///
/// Fails if the node does not answer.
pub async fn settled_health(
    node: &NodeHealthClient,
    allows_degraded: bool,
) -> Result<CheckResponse, Status> {
    let end = Instant::now() + PATIENCE / 2;
    loop {
        let health = node.check().await?;
        if !needs_repair(&health, allows_degraded) || Instant::now() > end {
            return Ok(health);
        }
        tokio::time::sleep(5 * PAUSE).await;
    }
}

/// Returns whether the health of a node makes `node status` fail. A degraded node passes only with
/// `allows_degraded`, and never with a disk or an image that does not match its record.
#[must_use]
pub fn needs_repair(health: &CheckResponse, allows_degraded: bool) -> bool {
    health.state == ServingState::NotServing
        || health.state != ServingState::Serving && !allows_degraded
        || health
            .components
            .iter()
            .any(|it| it.name == DISKS && it.state == ServingState::NotServing)
}

const fn was_reached(code: Code) -> bool {
    !matches!(code, Code::Unavailable | Code::DeadlineExceeded)
}

/// Combines the failures of all members. The code of a member that was reached takes precedence.
fn no_member(problems: &BTreeMap<u64, Status>) -> Status {
    let answer = problems
        .values()
        .map(Status::code)
        .find(|it| was_reached(*it));
    let (code, verb) = answer.map_or((Code::Unavailable, "responds"), |it| {
        (it, "accepts the call")
    });
    let reasons =
        Vec::from_iter(problems.iter().map(|(id, it)| format!("node {id}: {it}"))).join("; ");
    let message = format!(
        "no member of the cluster {verb}: {reasons} (if the addresses have changed, or this key was \
         removed, see `blixard node repair --help`)"
    );
    Status::new(code, message).with_not_accepted()
}

/// Forms a cluster from the members. Needed once.
///
/// # Errors
///
/// Returns an error if the first member does not respond, or if the cluster already exists.
pub async fn begin(folder: &Path) -> Result<(), Failure> {
    let admin = Admin::current(folder).await?;
    let members: Vec<u64> = admin.channels.keys().copied().collect();
    let Some(first) = admin.channels.values().next() else {
        return Err("the cluster has no members".into());
    };
    let first = NodeClient::new(first.clone());
    let status = first.with(admin.patience().await).status().await?;
    if !status.voters.is_empty() {
        admin.close().await;
        let leader = status.leader.map_or_else(
            || "no leader is known".to_owned(),
            |id| format!("the leader is {id}"),
        );
        return Err(format!(
            "{:?} are a cluster already, and {leader}: `node status` shows its state",
            status.voters
        )
        .into());
    }
    first
        .with(admin.patience().await)
        .begin(members.clone())
        .await?;
    admin.generation.forget();
    // Wait for the election, so that the cluster is ready for use.
    while first
        .with(admin.patience().await)
        .status()
        .await?
        .leader
        .is_none()
    {
        tokio::time::sleep(PAUSE).await;
    }
    say!("{members:?} are a cluster");
    admin.close().await;
    Ok(())
}

/// Error of a status without a leader.
pub const NO_LEADER: &str = "no leader is known: a majority of the members must run and reach each other; \
     if a majority is lost for ever, use `node recover`";

const PATIENCE: Duration = Duration::from_secs(5);
/// Time for a connection through a relay at a round trip of more than one second.
pub(super) const MAX_DISTANCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(20);
