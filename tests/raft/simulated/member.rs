//! A running member, with either storage.

use std::{cell::Cell, collections::BTreeMap, io, path::PathBuf, sync::Arc};

use blixard_raft_transport::{
    Transport,
    openraft::{
        Clients, Cluster, Machine, MemberInfo, MemberNode, MemberStanding, Membership, OpenRaft,
        StandardMembership, State, engine_config, start,
    },
};
use blixard_rpc::{
    Channel, Result, Router, Status, iroh_service,
    middleware::{Authorize, Caller},
    testing::spawn,
};
use blixard_services::{
    node::{Components, Condition},
    status::{ClusterSource as _, RaftResponse},
};
use futures_util::future::{BoxFuture, join_all};
use openraft::{BasicNode, Config, Raft, ReadPolicy, storage::RaftStateMachine};

use crate::{
    command::{Put, Table},
    own,
};

thread_local! {
    /// The key of a member that the rule of each router forbids to write.
    pub static FORBIDDEN: Cell<Option<[u8; 32]>> = const { Cell::new(None) };
    /// Number of times that a leader has asked a member whether it can read a command.
    pub static QUESTIONS: Cell<usize> = const { Cell::new(0) };
}

#[iroh_service]
pub trait Store {
    async fn put(&self, #[tag(1)] put: Put) -> Result<()>;
    #[rpc(idempotent)]
    async fn get(&self, #[tag(1)] key: u64) -> Result<Option<u64>>;
}

pub enum Order {
    Form(BTreeMap<u64, MemberInfo>),
    Add(u64, MemberInfo),
    Replace(u64, MemberInfo),
    Relocate(u64, MemberInfo),
    Remove(u64),
    Transfer(u64),
    /// Builds a snapshot, after which the engine deletes the log.
    Snapshot,
    Write(Put),
    /// Calls the engine directly.
    WriteUnchecked(Put),
    /// Passes several commands to the engine at once, and ignores their results.
    WriteMany(Vec<Put>),
    ShutDown,
}

pub trait App: Send + Sync {
    fn run(&self, order: Order) -> BoxFuture<'_, Result<()>>;
    fn table(&self) -> Table;
    fn status(&self) -> RaftResponse;
    fn condition(&self) -> Condition;
    fn members(&self) -> BTreeMap<u64, MemberStanding>;
}

#[derive(Clone)]
pub struct Member {
    pub app: Arc<dyn App>,
    pub transport: Transport,
    pub leader: StoreClient<Channel>,
}

struct Running<C: StandardMembership, SM: RaftStateMachine<C>> {
    raft: Raft<C, SM>,
    cluster: Cluster<C, SM>,
    membership: Membership<C, SM>,
    table: Box<dyn Fn() -> Table + Send + Sync>,
    node: fn(u64, MemberInfo) -> C::Node,
}

trait Types: StandardMembership<D = Put, R = (), Term = u64, Node: MemberNode> {}

impl<C: StandardMembership<D = Put, R = (), Term = u64, Node: MemberNode>> Types for C {}

impl<C: Types, SM: RaftStateMachine<C>> App for Running<C, SM> {
    fn run(&self, order: Order) -> BoxFuture<'_, Result<()>> {
        let Self {
            raft,
            cluster,
            membership,
            node,
            ..
        } = self;
        Box::pin(async move {
            match order {
                Order::Form(all) => {
                    membership
                        .form_nodes(all.into_iter().map(|(id, it)| (id, node(id, it))).collect())
                        .await?
                }
                Order::Add(id, info) => membership.add_node(id, node(id, info)).await?,
                Order::Replace(id, info) => membership.replace(id, info).await?,
                Order::Relocate(id, info) => membership.relocate(id, info).await?,
                Order::Remove(id) => membership.remove(id).await?,
                Order::Transfer(id) => membership.transfer(id).await?,
                Order::Snapshot => raft.trigger().snapshot().await.map_err(failed)?,
                Order::Write(put) => cluster.write(put).await?,
                Order::WriteUnchecked(put) => raft.client_write(put).await.map_err(failed)?.data,
                Order::WriteMany(puts) => {
                    join_all(puts.into_iter().map(|it| raft.client_write(it))).await;
                }
                Order::ShutDown => cluster.shut_down().await,
            }
            Ok(())
        })
    }

    fn table(&self) -> Table {
        (self.table)()
    }

    fn status(&self) -> RaftResponse {
        self.cluster.raft().unwrap()
    }

    fn condition(&self) -> Condition {
        self.cluster.condition()
    }

    fn members(&self) -> BTreeMap<u64, MemberStanding> {
        self.membership.members()
    }
}

impl<C: Types, SM: RaftStateMachine<C>> Store for Running<C, SM> {
    async fn put(&self, put: Put) -> Result<()> {
        self.cluster.write(put).await
    }

    async fn get(&self, key: u64) -> Result<Option<u64>> {
        self.raft
            .ensure_linearizable(ReadPolicy::ReadIndex)
            .await
            .map_err(failed)?;
        Ok(self.table().values.get(&key).copied())
    }
}

impl<C: Types, SM: RaftStateMachine<C>> Running<C, SM> {
    fn finish(self, transport: Transport, raft: Router) -> (Member, Router) {
        let app = Arc::new(self);
        let server = StoreServer::from_arc(Arc::clone(&app));
        let members = transport.members_only();
        let rule = Authorize::new(move |caller: &Caller<'_>| match FORBIDDEN.get() {
            Some(key)
                if caller.peer().key() == Some(&key) && caller.path().ends_with("Store/Put") =>
            {
                Err(Status::permission_denied("this member may not write"))
            }
            _ => {
                let is_question = caller.path().ends_with("RaftService/Check");
                QUESTIONS.set(QUESTIONS.get() + usize::from(is_question));
                members(caller)
            }
        });
        let router = raft.add(server).add(Components::new().server()).layer(rule);
        let leader = StoreClient::new(app.cluster.leader_channel(router.clone()));
        (
            Member {
                app,
                transport,
                leader,
            },
            router,
        )
    }
}

pub struct Provided;

impl Machine for Provided {
    type Command = Put;
    type Answer = ();

    fn apply(&self, state: &mut State<'_>, put: Put) -> io::Result<()> {
        let mut table = table(state.get(b"")?);
        table.apply(&put);
        state.put(b"", &serde_json::to_vec(&table)?)
    }
}

pub fn table(stored: Option<Vec<u8>>) -> Table {
    stored
        .map(|it| serde_json::from_slice(&it).unwrap())
        .unwrap_or_default()
}

pub fn config(transport: &Transport) -> Config {
    Config {
        max_in_snapshot_log_to_keep: 0,
        ..engine_config(transport.config())
    }
}

pub async fn with_provided_storage(
    transport: Transport,
    folder: PathBuf,
) -> Result<(Member, Router)> {
    let it = start(&transport, config(&transport), folder, Provided).await?;
    let table = Box::new(move || table(it.state.view().unwrap().get(b"").unwrap()));
    let running = Running {
        raft: it.raft,
        cluster: it.cluster,
        membership: it.membership,
        table,
        node: |_, it| BasicNode::from(it),
    };
    Ok(running.finish(transport.clone(), transport.server(it.inbound).into()))
}

pub async fn with_own_storage(
    transport: Transport,
    storage: own::Storage,
) -> Result<(Member, Router)> {
    let (config, clients) = (
        Arc::new(config(&transport)),
        Clients::new(transport.clone()).snapshots(),
    );
    let raft = Raft::new(
        transport.id(),
        config,
        clients,
        storage.clone(),
        storage.clone(),
    )
    .await
    .map_err(failed)?;
    let inbound = Arc::new(OpenRaft::new());
    inbound.set(raft.clone());
    let running = Running {
        cluster: Cluster::new(raft.clone(), transport.clone()),
        membership: Membership::new(raft.clone(), transport.clone()),
        raft,
        table: Box::new(move || storage.content().table.clone()),
        node: |id, info| own::Server {
            rack: (id > 1).then_some(id),
            info,
        },
    };
    spawn(running.membership.clone().maintain());
    Ok(running.finish(transport.clone(), transport.server(inbound).into()))
}

fn failed(error: impl ToString) -> Status {
    Status::unknown(error.to_string())
}
