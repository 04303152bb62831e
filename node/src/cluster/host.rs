//! [`ClusterHost`]: lists and changes the members of the cluster, and admits nodes and clients with tokens.

use std::{
    fmt, fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use blixard_raft_transport::{Transport, openraft::MemberInfo};
use blixard_rpc::{
    CallOptions, Code, Context, Dispatch, Layer as _, Peer, Result, Status, Streaming, Terminal,
    call::{Request, Response, Standing},
    codec::Codec,
    internal::small_file,
    schema::{MethodDescriptor, ServiceDescriptor},
    status::OneLine,
};
use blixard_services::{
    auth::Role,
    cluster::{
        AddResponse, BackUpResponse, BackupContent, ClusterAdmin, ClusterAdminClient,
        ClusterAdminServer, CreateTokenResponse, ForwardResponse, JoinResponse, ListResponse,
        NewMember, NewPeer, NewToken, Operation, Outcome, RemoveResponse, ReplaceResponse,
        RevokeResponse, TokenRecord, TokenUse, TransferResponse,
    },
    image::ImageHost,
    node::{NodeHealth as _, NodeHealthClient},
    status::ClusterSource as _,
    vm::{Qemu, VmHost},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{sync::broadcast, task::spawn_blocking, time::sleep};

use super::{
    admission::{Admission, REPLACES, Record},
    admission_store::AdmissionStore,
    departure::{Departure, Guard},
    directory::Directory,
    gate::Gate,
    peers,
    token::Token,
    tokens::{self, TokenInfo, Tokens, TokensClient},
};
use crate::{
    archive::{
        self,
        provide::{self, Provided},
    },
    certificates::authority::KEY_FILE,
    config::MemberSettings,
    replica::{Members, Replica},
};

/// Implementation of the cluster service on a node.
///
/// The leader performs all operations, and the other members forward them. An operation that has begun continues if its caller disconnects,
/// so that it is not left half done. If the leader fails, the same operation can be repeated.
#[derive(Clone)]
pub(crate) struct ClusterHost {
    parts: Arc<Parts>,
    guard: Option<Arc<Guard>>,
    images: Option<ImageHost>,
    /// Key of the client for which this clone performs a call, if it is known.
    caller: Option<String>,
    departure: Departure,
    /// Ids of nodes that were removed while they were no members.
    dismissed: broadcast::Sender<u64>,
}

/// Parts of a node that the cluster service uses.
pub(crate) struct Parts {
    /// Replica of the node.
    pub replica: Arc<Replica>,
    /// Status of the cluster.
    pub status: Members,
    /// Transport for calls to other members.
    pub transport: Transport,
    /// Members and channels to them.
    pub directory: Directory,
    /// Roles of the peers on this node.
    pub gate: Gate,
    /// Peers and tokens of the cluster.
    pub admissions: AdmissionStore,
    /// Folder with the key of the cluster's authority.
    pub authority: PathBuf,
    /// Machines of this node.
    pub machines: Option<VmHost<Qemu>>,
    /// Whether the node is configured to run machines.
    pub runs_machines: bool,
    /// Folder for copies of machines while they are sent. Its content is deleted when the node starts.
    pub copies: PathBuf,
}

impl ClusterHost {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(parts: Parts) -> Self {
        // Fails if no backup was interrupted.
        let _ = fs::remove_dir_all(&parts.copies);
        Self {
            parts: Arc::new(parts),
            guard: None,
            images: None,
            caller: None,
            departure: Departure::default(),
            dismissed: broadcast::Sender::new(MAX_UNREAD_REMOVALS),
        }
    }

    /// Sets the check that protects the machines of a member that leaves.
    pub(crate) fn guarded<F>(
        mut self,
        guard: impl Fn(u64, Departure) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.guard = Some(Arc::new(move |id, how| Box::pin(guard(id, how))));
        self
    }

    /// Sets the images, of which a backup contains those that machines use.
    pub(crate) fn images(mut self, images: Option<ImageHost>) -> Self {
        self.images = images;
        self
    }

    async fn check_departure(&self, id: u64, how: Departure) -> Result<()> {
        match &self.guard {
            Some(guard) => guard(id, how).await,
            None => Ok(()),
        }
    }

    fn called_by(&self, caller: Option<String>) -> Self {
        Self {
            caller,
            ..self.clone()
        }
    }

    fn caller(&self) -> Option<&str> {
        self.caller.as_deref()
    }

    /// Calls `attempt` with the id of the leader. During an election, waits for the new leader.
    async fn on_leader<T, F: Future<Output = Result<T>>>(
        &self,
        attempt: impl Fn(u64) -> F,
    ) -> Result<T> {
        let give_up = Instant::now() + ELECTION_PATIENCE;
        loop {
            let leader = self.leader();
            let done = match leader {
                Some(id) if id == self.id() => attempt(id).await,
                Some(id) => self
                    .parts
                    .replica
                    .while_led_by(id, attempt(id))
                    .await
                    .flatten(),
                None => Err(self.no_leader()),
            };
            match done {
                Err(status) if status.code() == Code::Unavailable && Instant::now() < give_up => {}
                // The leader has changed during the operation.
                Err(status)
                    if status.code() == Code::FailedPrecondition
                        && self.leader() != leader
                        && Instant::now() < give_up => {}
                done => return done,
            }
            sleep(PAUSE).await;
        }
    }

    /// Performs an operation on the leader.
    async fn perform(&self, operation: Operation) -> Result<Outcome> {
        let operation = &operation;
        let done = self.on_leader(|leader| async move {
            match leader == self.id() {
                true => self.lead(operation.clone()).await,
                false => self.ask(leader, operation.clone()).await,
            }
        });
        match done.await {
            // The leader has removed this member, and its role, before it could answer.
            Err(status)
                if status.code() == Code::PermissionDenied
                    && status.message() != CALLER_REMOVED
                    && *operation == Operation::Remove(self.id()) =>
            {
                Ok(Outcome::Done(true))
            }
            done => done,
        }
    }

    /// Revokes a token on the leader, or lists all tokens.
    async fn tokens(&self, revoke: Option<String>) -> Result<Vec<TokenInfo>> {
        let revoke = &revoke;
        let done = self.on_leader(|leader| async move {
            if leader == self.id() {
                return Tokens::forward(self, revoke.clone()).await;
            }
            let leader = TokensClient::new(self.parts.directory.channel(leader)?);
            leader.forward(revoke.clone()).await
        });
        done.await
    }

    async fn ask(&self, leader: u64, operation: Operation) -> Result<Outcome> {
        let mut options = self.departure.options();
        if let Some(caller) = self.caller() {
            options = options.metadata(CALLER, caller);
        }
        let leader = ClusterAdminClient::new(self.parts.directory.channel(leader)?).with(options);
        let cx = Context::with_deadline(OPERATION_DEADLINE);
        Ok(leader.forward(&cx, operation).await?.outcome)
    }

    /// Performs an operation on this member, which is the leader.
    async fn lead(&self, operation: Operation) -> Result<Outcome> {
        // The member that has checked the caller's role may not know the latest removals.
        if let Some(caller) = self.caller()
            && operation != Operation::List
            && self.parts.admissions.current().await?.is_removed(caller)
        {
            return Err(Status::permission_denied(CALLER_REMOVED));
        }
        let host = self.clone();
        let work = tokio::spawn(async move {
            let action = action(&operation);
            let done = match operation {
                Operation::List => return Ok(Outcome::List(host.members().await?)),
                Operation::CreateToken(token) => {
                    let expires_at = host.store_token(&token).await?;
                    host.audit(&action);
                    return Ok(Outcome::Token(expires_at));
                }
                Operation::Join(token) => {
                    let key = token.peer.key.clone();
                    let joined = host.admit(token).await?;
                    host.parts.gate.audit(Some(&key), &action);
                    return Ok(Outcome::Joined(joined));
                }
                Operation::Enter(id) => host.enter(id).await?,
                Operation::Add(member) => host.add_member(&member).await?,
                Operation::Remove(id) => host.remove_member(id).await?,
                Operation::Replace(id) => host.replace_member(id).await?,
                Operation::Transfer(id) => host.transfer_to(id).await?,
                Operation::Revoke(client) => host.revoke_client(&client).await?,
                Operation::Unknown => {
                    return Err(Status::unimplemented(
                        "the leader does not know this operation: install the same release on all nodes",
                    ));
                }
            };
            if done {
                host.audit(&action);
            }
            Ok(Outcome::Done(done))
        });
        let done = work.await;
        done.map_err(|error| Status::internal(error.to_string()))?
    }

    fn audit(&self, action: &str) {
        self.parts.gate.audit(self.caller(), action);
    }

    /// Checks that a majority of the other voters answers now. Heartbeats notice a failure only later.
    async fn check_quorum_without(&self, id: u64) -> Result<()> {
        let members = self.parts.replica.membership().members().into_iter();
        let voters: Vec<_> = members
            .filter(|it| it.1.is_voter && it.0 != id)
            .map(|it| it.0)
            .collect();
        let ask = |id| async move {
            (
                id,
                id == self.id()
                    || self
                        .parts
                        .directory
                        .answers(id, self.parts.replica.patience())
                        .await,
            )
        };
        let mut answers: FuturesUnordered<_> = voters.iter().copied().map(ask).collect();
        let mut silent = voters.clone();
        while !silent.is_empty() && silent.len() * 2 >= voters.len() {
            let Some((voter, has_answered)) = answers.next().await else {
                return Err(Status::failed_precondition(format!(
                    "without node {id}, the voters {voters:?} would have no majority, because \
                     {silent:?} cannot be reached: start or remove those first; nothing was changed"
                )));
            };
            silent.retain(|it| !has_answered || *it != voter);
        }
        Ok(())
    }

    fn id(&self) -> u64 {
        self.parts.transport.id()
    }

    fn leader(&self) -> Option<u64> {
        self.parts.replica.leader()
    }

    fn no_leader(&self) -> Status {
        let members = self.parts.directory.members();
        let members: Vec<u64> = members.iter().map(|it| it.id).collect();
        Status::unavailable(format!(
            "the cluster has no leader: a majority of the members {members:?} must run and reach each other; if a majority is lost for ever, use `node recover`"
        ))
    }

    async fn members(&self) -> Result<ListResponse> {
        let admission = self.parts.admissions.local().await?;
        let members = self.parts.directory.members();
        let standings = self.parts.replica.membership().members();
        let status = self.parts.status.cluster()?;
        Ok(peers::response(&admission, &members, &standings, &status))
    }

    /// Returns the current member with this id, but not a node that has joined and is not a member yet.
    fn member(&self, id: u64) -> Option<MemberSettings> {
        let members = self.parts.replica.membership().members();
        members.get(&id)?;
        self.parts.directory.member(id).ok()
    }

    fn is_voter(&self, id: u64) -> bool {
        let members = self.parts.replica.membership().members();
        members.get(&id).is_some_and(|it| it.is_voter)
    }

    /// Adds a node that has joined with a token.
    async fn enter(&self, id: u64) -> Result<bool> {
        let admission = self.parts.admissions.current().await?;
        let Some(joined) = admission.node(id) else {
            if self.member(id).is_some() {
                return Ok(false);
            }
            return Err(Status::not_found(format!(
                "no node with the id {id} has joined: describe a former member with --key, --iroh and --grpc from its own file, or create a token with `node token --role node --id {id}`, and use it on the node with `node join`"
            )));
        };
        let info = peers::info(joined);
        let is_new = match self.member(id) {
            Some(member) if member.key.to_string() == joined.key() => {
                let is_new = !self.is_voter(id);
                if is_new {
                    self.add_to_raft(id, info).await?;
                }
                is_new
            }
            Some(_) if joined.get(REPLACES).is_some() => {
                self.check_departure(id, Departure::Replaced).await?;
                self.parts.replica.membership().replace(id, info).await?;
                true
            }
            Some(_) => return Err(peers::in_use(id)),
            None => {
                self.add_to_raft(id, info).await?;
                true
            }
        };
        // Also completes a replacement that was interrupted here.
        let is_admitted = self.parts.admissions.change(|admission| {
            let Some(joined) = admission.peer(joined.key()).cloned() else {
                return Ok(false);
            };
            if joined.get(REPLACES).is_some() {
                for key in admission
                    .keys_of_node(id)
                    .iter()
                    .filter(|it| !joined.has_key(it))
                {
                    admission.remove_node(id, key);
                }
                admission.set_peer(joined.with(REPLACES, "").with("id", id));
            }
            Ok(true)
        });
        if !is_admitted.await? {
            self.parts.replica.membership().remove(id).await?;
            return Err(removed_meanwhile(id));
        }
        Ok(is_new)
    }

    /// Adds a node. If the caller describes the node, it needs no token. Such a node gets its role
    /// after it has become a voter, so that a failed call grants nothing.
    async fn add_member(&self, new: &NewMember) -> Result<bool> {
        let mut dismissed = self.dismissed.subscribe();
        let admission = self.parts.admissions.current().await?;
        let id = new.id;
        let Some(mut node) = self.without_token(new, &admission)? else {
            return self.enter(id).await;
        };
        let (membership, is_new) = (self.parts.replica.membership(), !self.is_voter(id));
        let is_dismissed = async { while dismissed.recv().await.is_ok_and(|it| it != id) {} };
        let add = async {
            if new.key.is_empty()
                && let Some(moved) = self.moved(id, &node).await
            {
                node = moved;
            }
            self.add_to_raft(id, peers::info(&node)).await
        };
        let added = tokio::select! {
            added = add => added,
            // The operation outlives its caller, and must not undo a later command.
            () = is_dismissed => {
                // Waits for a change of the members that was just proposed.
                self.parts.admissions.current().await?;
                membership.remove(id).await?;
                return Err(removed_meanwhile(id));
            }
        };
        if let Err(status) = added {
            // A learner would receive the data of the cluster. `ABORTED` means that another call
            // may still be adding it.
            if admission.is_removed(node.key())
                && status.code() != Code::Aborted
                && !self.is_voter(id)
                && let Err(error) = membership.remove(id).await
            {
                tracing::warn!(member = id, error = %OneLine(&error), "a removed node may still be a learner");
            }
            return Err(status);
        }
        let granted = self.parts.admissions.change(|admission| {
            self.member(id).ok_or_else(|| removed_meanwhile(id))?;
            admission.set_peer(node);
            Ok(is_new)
        });
        granted.await
    }

    /// Returns the record of a former member with its addresses from the configuration file, if the node answers only there. The cluster
    /// may have removed the node before it has recorded a repair of the addresses.
    async fn moved(&self, id: u64, node: &Record) -> Option<Record> {
        let directory = &self.parts.directory;
        let recorded = MemberSettings::of(id, &peers::info(node))?;
        let configured = directory
            .configured(id)
            .filter(|it| it.key == recorded.key && !directory.has_id(id))?;
        let NewMember { iroh, grpc, .. } = peers::described(configured);
        let has_moved = directory.has_moved(&recorded, configured).await;
        has_moved.then(|| node.clone().with("iroh", iroh).with("grpc", grpc))
    }

    async fn add_to_raft(&self, id: u64, info: MemberInfo) -> Result<()> {
        match self.parts.replica.membership().add(id, info).await {
            // On the leader, this code means that the data of the new member is unsuitable.
            Err(status)
                if status.code() == Code::FailedPrecondition
                    && self.leader() == Some(self.id()) =>
            {
                Err(Status::failed_precondition(format!(
                    "{} (if node {id} has machines, remove only `raft` and `revoked` from its data folder)",
                    status.message()
                )))
            }
            added => added,
        }
    }

    /// Returns the record for a node that `Add` has to admit, or `None` if there is no such node.
    fn without_token(&self, new: &NewMember, admission: &Admission) -> Result<Option<Record>> {
        let (id, member) = (new.id, self.member(new.id));
        let joined = admission.node(id);
        if !new.key.is_empty() {
            let node = peers::node(new)?;
            // The admission would end the removal, so that the access files would count again.
            if (admission.removed()).any(|it| it.has_key(node.key()) && it.id().is_none()) {
                return Err(Status::failed_precondition(
                    "this key was revoked: give the node a new key",
                ));
            }
            let holder = member.map(|it| it.key.to_string());
            let holder = holder.as_deref().or_else(|| joined.map(Record::key));
            if holder.is_some_and(|key| !node.has_key(key)) {
                return Err(peers::in_use(id));
            }
            return Ok(joined.is_none().then_some(node));
        }
        if joined.is_some() {
            return Ok(None);
        }
        if let Some(member) = member {
            // An earlier call may have been interrupted.
            let standing = self.parts.gate.standing(&Peer::Key(*member.key.as_bytes()));
            let is_done = self.is_voter(id) && standing == Some(Standing::Node);
            return (!is_done)
                .then(|| peers::node(&peers::described(&member)))
                .transpose();
        }
        let last = admission.removed().filter(|it| it.id() == Some(id)).last();
        if let Some(former) = last.filter(|it| it.role() == Some(Role::Node)) {
            return Ok(Some(former.clone()));
        }
        // The node is one of those with which the cluster began. The configuration file counts only
        // if the cluster knows no later key for the id.
        let Some(configured) = self.parts.directory.configured(id) else {
            return Ok(None);
        };
        let node = peers::node(&peers::described(configured))?;
        if last.map_or_else(
            || admission.is_removed(node.key()),
            |it| !it.has_key(node.key()),
        ) {
            return Err(Status::failed_precondition(format!(
                "the key of node {id} in the configuration file was revoked: create a token with `node token --role node --id {id}`, and use it on the node with `node join`"
            )));
        }
        Ok(Some(node))
    }

    /// Removes a node, and all nodes that have joined to replace it.
    async fn remove_member(&self, id: u64) -> Result<bool> {
        // Confirms that this member leads, and so knows the current members.
        let admission = self.parts.admissions.current().await?;
        let member = self.member(id);
        if member.is_some() {
            self.check_departure(id, self.departure).await?;
            self.check_quorum_without(id).await?;
            if id == self.id() {
                self.hand_over().await?;
                return Err(Status::unavailable("another member becomes the leader"));
            }
            // Only the file of the node that leaves may list the caller.
            self.check_administered(&admission, None)?;
            self.parts.replica.membership().remove(id).await?;
        } else {
            // Fails if no node is being added.
            let _ = self.dismissed.send(id);
        }
        let changed = self.parts.admissions.change(|admission| {
            let mut keys = admission.keys_of_node(id);
            // If an earlier attempt was interrupted, only the role is left.
            let configured = self
                .parts
                .directory
                .configured(id)
                .filter(|_| keys.is_empty());
            keys.extend(member.as_ref().or(configured).map(|it| it.key.to_string()));
            let mut changed = member.is_some();
            for key in keys {
                changed |= match member.as_ref().filter(|it| it.key.to_string() == key) {
                    // With the addresses, `Add` can take the removal back.
                    Some(member) => admission.remove(peers::node(&peers::described(member))?),
                    // A recovery drops members, but not their records.
                    None => match admission
                        .peer(&key)
                        .filter(|it| {
                            it.id() == Some(id) && member.is_none() && it.get(REPLACES).is_none()
                        })
                        .cloned()
                    {
                        Some(joined) => admission.remove(joined),
                        None => admission.remove_node(id, &key),
                    },
                };
            }
            Ok(changed)
        });
        changed.await
    }

    /// Transfers the leadership to the voter with the longest log.
    async fn hand_over(&self) -> Result<()> {
        let replicas = self.parts.status.raft()?.replicas;
        let voters = replicas.iter().filter(|it| self.is_voter(it.id));
        let next = voters.max_by_key(|it| it.matched_index).map(|it| it.id);
        let next = next.ok_or_else(|| {
            Status::failed_precondition(format!(
                "node {} is the only voter of the cluster: add another node first",
                self.id()
            ))
        })?;
        self.transfer_to(next).await.map(drop)
    }

    async fn replace_member(&self, id: u64) -> Result<bool> {
        if self.member(id).is_none() {
            return Err(no_member(id));
        }
        if id == self.id() {
            // The leader has its data.
            return Ok(false);
        }
        let health = NodeHealthClient::new(self.parts.directory.channel(id)?);
        let options = CallOptions::new().deadline(PING_DEADLINE);
        match health.with(options).check().await {
            // A node without data may not know this one yet.
            Err(status) if status.code() != Code::PermissionDenied => {
                return Err(Status::failed_precondition(format!(
                    "node {id} does not respond: start it with an empty data folder, or replace it by another machine with a token for its id: {status}"
                )));
            }
            _ => {}
        }
        let store = |host: &Self| {
            let members = host.parts.replica.membership().members();
            members.get(&id).and_then(|it| it.info.store())
        };
        // An interrupted attempt leaves a learner that has the new folder already.
        let (before, was_voter) = (store(self), self.is_voter(id));
        // The member runs where it did before, but with another folder.
        let info = MemberInfo::default();
        self.parts.replica.membership().replace(id, info).await?;
        Ok(store(self) != before || !was_voter)
    }

    async fn transfer_to(&self, id: u64) -> Result<bool> {
        if id == self.id() {
            return Ok(false);
        }
        if self.member(id).is_none() {
            return Err(no_member(id));
        }
        if !self.is_voter(id) {
            return Err(Status::failed_precondition(format!(
                "node {id} is a learner: it can lead after it has received the log and become a voter"
            )));
        }
        self.parts.replica.membership().transfer(id).await?;
        let leads = async {
            while self.parts.status.leader() != Some(id) {
                sleep(PAUSE).await;
            }
        };
        let leads = tokio::time::timeout(ELECTION_PATIENCE, leads).await;
        leads.map_err(|_| {
            Status::failed_precondition(format!(
                "node {id} has not become the leader: check that it runs, and that it has received the log"
            ))
        })?;
        Ok(true)
    }

    async fn revoke_client(&self, client: &str) -> Result<bool> {
        let members = self.parts.directory.members();
        self.parts
            .admissions
            .change(|admission| {
                let known = {
                    let mut known = admission.peers().chain(admission.removed());
                    known.find(|it| it.name() == client || it.has_key(client)).cloned()
                };
                let record = match known {
                    Some(record) => record,
                    None if peers::is_key(client) => Record::new(client),
                    None => {
                        return Err(Status::not_found(format!(
                            "no client {client:?} has joined: use a name or a key that `blixard member ls` prints, or the key in an access file"
                        )));
                    }
                };
                let is_member = members.iter().any(|it| record.has_key(&it.key.to_string()));
                if record.id().is_some() || is_member {
                    return Err(Status::failed_precondition(format!(
                        "{client} is a node: remove it with its id"
                    )));
                }
                let changed = admission.remove(record);
                self.check_administered(admission, self.caller())?;
                Ok(changed)
            })
            .await
    }

    /// Checks that an administrator remains. Only another node's file may list the caller.
    fn check_administered(&self, admission: &Admission, caller: Option<&str>) -> Result<()> {
        let gate = &self.parts.gate;
        let listed = gate.admins_in_file();
        let joined = admission
            .peers()
            .filter(|it| gate.covers(it.key(), Role::Admin));
        let mut admins = listed.iter().chain(joined).map(Record::key).chain(caller);
        if admins.any(|key| !admission.is_removed(key)) {
            return Ok(());
        }
        Err(Status::failed_precondition(
            "the cluster would lose its last administrator: add another one first, with `blixard node token --role admin` and `blixard node join`; nothing was changed",
        ))
    }

    async fn store_token(&self, token: &TokenRecord) -> Result<std::time::SystemTime> {
        if let Some(id) = token
            .token
            .id
            .filter(|id| token.token.replace && self.member(*id).is_some())
        {
            self.check_departure(id, Departure::Replaced).await?;
        }
        let members: Vec<u64> = self
            .parts
            .directory
            .members()
            .iter()
            .map(|it| it.id)
            .collect();
        self.parts
            .admissions
            .add_token(self.caller(), token, &members)
            .await
    }

    async fn admit(&self, mut token: TokenUse) -> Result<JoinResponse> {
        let members = self.parts.directory.members();
        // The new node of a cluster on iroh alone opens no port for gRPC.
        if members.iter().all(|it| it.grpc.is_none()) {
            token.peer.grpc.clear();
        }
        let admitted = self
            .parts
            .admissions
            .admit(&token, &members, &self.parts.authority)
            .await?;
        let mut response = JoinResponse {
            cluster: self.parts.transport.config().cluster.clone(),
            members: self.members().await?.members,
            ..admitted
        };
        if let Some(node) = &mut response.node {
            node.access = self
                .parts
                .gate
                .file_for_node()
                .map_err(|error| Status::internal(error.to_string()))?;
            let key = self.parts.authority.join(KEY_FILE);
            node.authority_key = small_file::read_to_string(&key)
                .map_err(|error| Status::internal(format!("{}: {error}", key.display())))?;
            self.parts
                .transport
                .mode()
                .name()
                .clone_into(&mut node.carry);
            node.election_timeout = Some(self.parts.transport.config().election_timeout);
        }
        Ok(response)
    }

    /// Copies the machines of this node, and sends the copy. The files are deleted at once, and remain readable while they are sent.
    async fn back_up_machines(&self) -> Result<Streaming<BackUpResponse>> {
        let machines = match &self.parts.machines {
            Some(machines) => machines,
            None if self.parts.runs_machines => {
                return Err(Status::failed_precondition(
                    "its machine service is disabled, because a file is damaged: `node status` prints the reason",
                ));
            }
            None => return Ok(Streaming::empty()),
        };
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let copy = self.parts.copies.join(next.to_string());
        let copied = provide::machines(machines, self.images.as_ref(), &copy).await;
        let copies = self.parts.copies.clone();
        // Both fail if nothing was copied, and the second one also during another backup.
        let _ = spawn_blocking(move || (fs::remove_dir_all(copy), fs::remove_dir(copies))).await;
        let (notices, files) = copied?;
        self.audit("takes a backup of the machines");
        Ok(provide::send(notices, files))
    }

    async fn done(&self, operation: Operation) -> Result<bool> {
        match self.perform(operation).await? {
            Outcome::Done(changed) => Ok(changed),
            _ => Err(unexpected()),
        }
    }
}

impl ClusterAdmin for ClusterHost {
    async fn list(&self) -> Result<ListResponse> {
        let mut list = match self.leader() {
            None => self.members().await?,
            Some(_) => match self.perform(Operation::List).await? {
                Outcome::List(list) => list,
                _ => return Err(unexpected()),
            },
        };
        if self
            .caller()
            .is_some_and(|key| !self.parts.gate.covers(key, Role::Operator))
        {
            list.clients.clear();
        }
        Ok(list)
    }

    async fn add(&self, member: NewMember) -> Result<AddResponse> {
        let changed = self.done(Operation::Add(member)).await?;
        Ok(AddResponse { changed })
    }

    async fn remove(&self, id: u64) -> Result<RemoveResponse> {
        let changed = self.done(Operation::Remove(id)).await?;
        Ok(RemoveResponse { changed })
    }

    async fn replace(&self, id: u64) -> Result<ReplaceResponse> {
        let changed = self.done(Operation::Replace(id)).await?;
        Ok(ReplaceResponse { changed })
    }

    async fn transfer(&self, id: u64) -> Result<TransferResponse> {
        let changed = self.done(Operation::Transfer(id)).await?;
        // The former leader can learn the result before this member does, and before the new leader
        // has a confirmed majority. The caller's next call must find the new leader.
        let is_listed = async {
            while ClusterAdmin::list(self)
                .await
                .is_ok_and(|it| it.leader != Some(id))
            {
                sleep(PAUSE).await;
            }
        };
        // After a timeout, a further election has followed the transfer.
        let _ = tokio::time::timeout(ELECTION_PATIENCE, is_listed).await;
        Ok(TransferResponse { changed })
    }

    async fn revoke(&self, client: String) -> Result<RevokeResponse> {
        let changed = self.done(Operation::Revoke(client)).await?;
        Ok(RevokeResponse { changed })
    }

    async fn create_token(&self, token: NewToken) -> Result<CreateTokenResponse> {
        let mut members = self.parts.directory.members();
        // This member comes first, because only its access file may list the issuer.
        members.sort_by_key(|it| it.id != self.id());
        let members = members.iter().filter_map(|it| Some((it.key, it.iroh?)));
        let text = Token::new(members);
        if text.members.is_empty() {
            return Err(Status::failed_precondition(
                "no member serves iroh, over which the holder of a token connects: set mode = \"dual\" on a node",
            ));
        }
        let record = TokenRecord {
            key: text.secret.public().to_string(),
            token,
        };
        match self.perform(Operation::CreateToken(record)).await? {
            Outcome::Token(expires_at) => Ok(CreateTokenResponse {
                token: text.to_string(),
                expires_at: Some(expires_at),
            }),
            _ => Err(unexpected()),
        }
    }

    async fn join(&self, cx: &Context, peer: NewPeer) -> Result<JoinResponse> {
        // `Gate` admits only callers with a role or with a token.
        let Some(key) = self.parts.gate.token(cx.peer()) else {
            return Err(Status::permission_denied(
                "the caller must connect over iroh with the secret key of a token",
            ));
        };
        if cx.metadata().get(JOINS_AS_NODE).is_some() {
            let admission = self.parts.admissions.local().await?;
            if admission
                .tokens()
                .any(|it| it.has_key(&key) && it.role() != Some(Role::Node))
            {
                return Err(Status::failed_precondition(
                    "the token is for a client, and stays unused: create another one with `--role node`",
                ));
            }
        }
        let token = TokenUse { key, peer };
        match self.perform(Operation::Join(token)).await? {
            Outcome::Joined(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn back_up(&self, content: BackupContent) -> Result<Streaming<BackUpResponse>> {
        match content {
            BackupContent::State => {
                let description = archive::describe(&self.parts.transport.config().cluster);
                let state = Provided::state(archive::STATE, self.parts.replica.back_up().await?);
                let description = Provided::text(archive::DESCRIPTION, description);
                self.audit("takes a backup of the replicated data");
                Ok(provide::send(Vec::new(), vec![description, state]))
            }
            BackupContent::Machines => self.back_up_machines().await,
            BackupContent::Unspecified | BackupContent::Other(_) => Err(Status::invalid_argument(
                "the content of the backup is not set, or this node does not know it",
            )),
        }
    }

    async fn forward(&self, cx: &Context, operation: Operation) -> Result<ForwardResponse> {
        let enters = matches!(operation, Operation::Enter(_));
        let members = self.parts.transport.members();
        let sender = members.iter().find(|it| it.is(cx.peer())).map(|it| it.id());
        // The transport also knows former members from the configuration file. They may only ask
        // for the members, and complete their own removal.
        let is_permitted = |id| {
            self.parts.directory.has_id(id)
                || [Operation::List, Operation::Remove(id)].contains(&operation)
        };
        if !enters && !sender.is_some_and(is_permitted) {
            return Err(Status::permission_denied(
                "only members of the cluster can forward operations",
            ));
        }
        if matches!(operation, Operation::List) {
            let outcome = Outcome::List(self.members().await?);
            return Ok(ForwardResponse { outcome });
        }
        if self.parts.status.leader() != Some(self.id()) {
            return Err(Status::unavailable("this member is not the leader"));
        }
        let caller = cx.metadata().get(CALLER).filter(|it| peers::is_key(it));
        let outcome = self
            .called_by(
                caller
                    .map(str::to_owned)
                    .or_else(|| self.caller.clone().filter(|_| enters)),
            )
            .lead(operation)
            .await?;
        Ok(ForwardResponse { outcome })
    }
}

impl Tokens for ClusterHost {
    async fn list(&self) -> Result<Vec<TokenInfo>> {
        self.tokens(None).await
    }

    async fn revoke(&self, id: String) -> Result<TokenInfo> {
        let token = self.tokens(Some(id)).await?.pop().ok_or_else(unexpected)?;
        self.audit(&format!("has revoked the token {}", token.id));
        Ok(token)
    }

    async fn forward(&self, revoke: Option<String>) -> Result<Vec<TokenInfo>> {
        let admissions = self.parts.admissions.clone();
        let Some(id) = revoke else {
            return Ok(tokens::list(&admissions.current().await?));
        };
        // A change keeps its turn until it is written, also if the caller disconnects.
        let work =
            tokio::spawn(async move { admissions.change(|it| tokens::revoke(it, &id)).await });
        let revoked = work
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(vec![revoked?])
    }
}

/// Serves [`ClusterAdmin`] and [`Tokens`] with the identity of each caller, which most methods do not
/// receive.
impl Dispatch for ClusterHost {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let host = Self {
            departure: Departure::of(&request),
            ..self.called_by(self.parts.gate.key_of(&request.peer))
        };
        if request
            .method
            .descriptor()
            .is_some_and(|it| it.service().name == tokens::TokensService::descriptor().name)
        {
            return tokens::TokensServer::new(host).dispatch(request).await;
        }
        ClusterAdminServer::new(host).dispatch(request).await
    }

    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for ClusterHost {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        ClusterAdminServer::new(self.clone()).codec(service)
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        ClusterAdminServer::new(self.clone()).resolve(path)
    }
}

impl fmt::Debug for ClusterHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterHost")
            .field("transport", &self.parts.transport)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// Describes a completed operation for the log.
fn action(operation: &Operation) -> String {
    match operation {
        Operation::CreateToken(it) => format!(
            "has created the token {} for the role {:?}",
            tokens::id_of(&it.key),
            it.token.role
        ),
        Operation::Join(it) => format!("has joined with the token {}", tokens::id_of(&it.key)),
        Operation::Enter(id) | Operation::Add(NewMember { id, .. }) => {
            format!("has added node {id}")
        }
        Operation::Remove(id) => format!("has removed node {id}"),
        Operation::Replace(id) => format!("has replaced node {id}"),
        Operation::Transfer(id) => format!("has made node {id} the leader"),
        Operation::Revoke(client) => format!("has removed the client {client}"),
        Operation::List | Operation::Unknown => String::new(),
    }
}

fn no_member(id: u64) -> Status {
    Status::not_found(format!(
        "the cluster has no member {id}: `blixard member ls` prints the members"
    ))
}

fn removed_meanwhile(id: u64) -> Status {
    Status::aborted(format!("node {id} was removed while it was being added"))
}

fn unexpected() -> Status {
    Status::internal(
        "the leader has answered another question: install the same release on all nodes",
    )
}

/// Metadata of `Forward`: the key of the client for which a member forwards an operation.
const CALLER: &str = "blixard-caller";
const CALLER_REMOVED: &str = "the cluster has removed the key of the caller";
/// Maximum time to wait for a new leader.
const ELECTION_PATIENCE: Duration = Duration::from_secs(10);
/// Number of removals by which a waiting `Add` may lag. It then counts as removed itself.
const MAX_UNREAD_REMOVALS: usize = 64;
/// Maximum duration of an operation on the leader. A new member receives all data of the cluster in this time, or continues in a further
/// call.
const OPERATION_DEADLINE: Duration = Duration::from_secs(60);
const PING_DEADLINE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// Metadata of `Join`: the caller has no use for the token of a client.
pub(crate) const JOINS_AS_NODE: &str = "blixard-joins-as-node";
