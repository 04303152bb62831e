//! [`Groups`]: one Raft service for the engines of several clusters.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    future::ready,
    sync::{Arc, Mutex},
};

use blixard_rpc::{Context, Result, Status, Streaming, middleware::Caller};
use blixard_services::raft::{
    MessageBatch, MessageReceipt, Raft, RaftMessage, RaftRequest, RaftServer, SnapshotPart,
    SnapshotProgress,
};
use futures_util::{StreamExt as _, TryFutureExt as _, future::BoxFuture, stream};
use tokio::sync::watch;

use crate::{
    class::Class,
    engine::{Ask, Engine},
    inbound::Inbound,
    metrics,
    state::{Refused, lock},
    transport::{Transport, with_remedy},
};

/// Serves several Raft groups on one server. A request goes to the group whose [name](crate::TransportConfig::cluster) it contains.
///
/// Groups can be added and removed while the server runs. Each of them accepts only its own members. Create their transports with
/// [`Transport::group`], so that they also share their connections. Clones share the groups.
#[derive(Clone, Default)]
pub struct Groups(Arc<Mutex<BTreeMap<String, Group>>>);

struct Group {
    transport: Transport,
    service: Arc<dyn Service>,
    /// Dropping the sender ends the streams of the group.
    served: watch::Sender<()>,
}

impl Groups {
    /// Creates a service without groups.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Serves the engine of a group. This replaces [`Transport::server`].
    ///
    /// # Errors
    /// Returns `ALREADY_EXISTS` if another group has the same name.
    pub fn add<E: Engine>(&self, transport: &Transport, engine: Arc<E>) -> Result<()> {
        let (name, mut groups) = (&transport.config().cluster, lock(&self.0));
        let Entry::Vacant(entry) = groups.entry(name.clone()) else {
            return Err(Status::already_exists(format!(
                "the group {name:?} is served already: give each group its own `cluster`"
            )));
        };
        entry.insert(Group {
            transport: transport.clone(),
            service: Arc::new(transport.inbound(engine)),
            served: watch::Sender::new(()),
        });
        Ok(())
    }

    /// Stops serving a group, and ends its incoming streams. Returns whether the group existed. Its engine keeps running.
    pub fn remove(&self, cluster: &str) -> bool {
        let removed = lock(&self.0).remove(cluster);
        removed.is_some()
    }

    /// Returns the service for the router.
    #[must_use]
    pub fn server(&self) -> RaftServer<Self> {
        RaftServer::new(self.clone()).for_known_peers(|it, caller| {
            lock(&it.0)
                .values()
                .any(|group| group.transport.shared().knows(caller))
        })
    }

    /// Returns the rule that admits the members of all served groups, like [`Transport::members_only`].
    pub fn members_only(&self) -> impl Fn(&Caller<'_>) -> Result<()> + Clone + Send + Sync + use<> {
        let groups = self.clone();
        move |caller| groups.check_member(caller.peer()).map_err(with_remedy)
    }

    /// Returns the [metrics](Transport::metrics) of all groups, with the additional label `cluster`.
    #[must_use]
    pub fn metrics(&self) -> String {
        let transports = Vec::from_iter(lock(&self.0).values().map(|it| it.transport.clone()));
        metrics::render(
            &Vec::from_iter(transports.iter().map(|it| &**it.shared())),
            true,
        )
    }

    fn check_member(&self, caller: &blixard_rpc::Peer) -> Result<()> {
        let groups = lock(&self.0);
        if groups
            .values()
            .any(|group| group.transport.shared().knows(caller))
        {
            return Ok(());
        }
        let text = format!("{caller} is not a member of any cluster of this server");
        Err(refuse(&groups, caller, Refused::Stranger, text))
    }

    fn find(&self, cx: &Context, cluster: &str) -> Result<(Arc<dyn Service>, watch::Receiver<()>)> {
        let groups = lock(&self.0);
        let group = groups.get(cluster).ok_or_else(|| {
            refuse(
                &groups,
                cx.peer(),
                Refused::Foreign,
                format!("this server has no member of the cluster \"{cluster:.64}\""),
            )
        })?;
        Ok((Arc::clone(&group.service), group.served.subscribe()))
    }

    async fn ask(&self, cx: &Context, ask: Ask, request: RaftRequest) -> Result<RaftMessage> {
        self.find(cx, &request.cluster)?
            .0
            .ask(cx, ask, request)
            .await
    }

    /// Passes a stream to the group that its first item names. The response begins at once, because senders wait for that.
    fn route<T: Send + 'static, R: Send + 'static>(
        &self,
        cx: &Context,
        mut items: Streaming<T>,
        cluster: fn(&T) -> &str,
        open: impl for<'a> FnOnce(&'a dyn Service, &'a Context, Streaming<T>) -> Opening<'a, R>
        + Send
        + 'static,
    ) -> Result<Streaming<R>> {
        // A stranger must not keep a stream open by sending nothing.
        self.check_member(cx.peer())?;
        let (groups, cx) = (self.clone(), cx.clone());
        let opened = async move {
            let Some(first) = items.next().await.transpose()? else {
                return Ok(Streaming::new(stream::empty()));
            };
            let (service, mut served) = groups.find(&cx, cluster(&first))?;
            let removed = Box::pin(async move { served.changed().await });
            let items = stream::once(ready(Ok(first)))
                .chain(items)
                .take_until(removed);
            open(&*service, &cx, Streaming::new(items)).await
        };
        Ok(Streaming::new(opened.try_flatten_stream()))
    }

    fn batches(&self, cx: &Context, class: Option<Class>, batches: Batches) -> Result<Receipts> {
        self.route(
            cx,
            batches,
            |it| &it.cluster,
            move |service, cx, it| service.batches(cx, class, it),
        )
    }
}

/// Refuses a request that belongs to no group. The first group counts and logs it, so that the sum over all groups is right.
fn refuse(
    groups: &BTreeMap<String, Group>,
    caller: &blixard_rpc::Peer,
    reason: Refused,
    text: String,
) -> Status {
    let status = Status::permission_denied(text);
    match groups.values().next() {
        Some(first) => first.transport.shared().refuse(reason, caller, status),
        None => status,
    }
}

type Batches = Streaming<MessageBatch>;
type Receipts = Streaming<MessageReceipt>;
type Opening<'a, T> = BoxFuture<'a, Result<Streaming<T>>>;

impl Raft for Groups {
    async fn vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::Vote, request).await
    }

    async fn pre_vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::PreVote, request).await
    }

    async fn transfer_leader(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::TransferLeader, request).await
    }

    async fn heartbeat(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::Heartbeat, request).await
    }

    async fn check(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        let (service, _) = self.find(cx, &request.cluster)?;
        service.answer(cx, request).await
    }

    async fn append(&self, cx: &Context, batches: Batches) -> Result<Receipts> {
        self.batches(cx, None, batches)
    }

    async fn election_messages(&self, cx: &Context, batches: Batches) -> Result<Receipts> {
        self.batches(cx, Some(Class::Election), batches)
    }

    async fn heartbeat_messages(&self, cx: &Context, batches: Batches) -> Result<Receipts> {
        self.batches(cx, Some(Class::Heartbeat), batches)
    }

    async fn append_messages(&self, cx: &Context, batches: Batches) -> Result<Receipts> {
        self.batches(cx, Some(Class::LogAppend), batches)
    }

    async fn snapshot(
        &self,
        cx: &Context,
        parts: Streaming<SnapshotPart>,
    ) -> Result<Streaming<SnapshotProgress>> {
        fn cluster(part: &SnapshotPart) -> &str {
            match part {
                SnapshotPart::Begin(begin) => &begin.cluster,
                SnapshotPart::Chunk(_) | SnapshotPart::End(_) => "",
            }
        }
        self.route(cx, parts, cluster, |service, cx, it| service.upload(cx, it))
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(lock(&self.0).keys()).finish()
    }
}

/// The service of a group, without the type of its engine.
trait Service: Send + Sync {
    fn ask<'a>(
        &'a self,
        cx: &'a Context,
        ask: Ask,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftMessage>>;

    fn answer<'a>(
        &'a self,
        cx: &'a Context,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftMessage>>;

    /// Takes the one-way messages of a class, or append requests.
    fn batches<'a>(
        &'a self,
        cx: &'a Context,
        class: Option<Class>,
        batches: Batches,
    ) -> Opening<'a, MessageReceipt>;

    fn upload<'a>(
        &'a self,
        cx: &'a Context,
        parts: Streaming<SnapshotPart>,
    ) -> Opening<'a, SnapshotProgress>;
}

impl<E: Engine> Service for Inbound<E> {
    fn ask<'a>(
        &'a self,
        cx: &'a Context,
        ask: Ask,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftMessage>> {
        Box::pin(self.ask(cx, ask, request))
    }

    fn answer<'a>(
        &'a self,
        cx: &'a Context,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftMessage>> {
        Box::pin(Raft::check(self, cx, request))
    }

    fn batches<'a>(
        &'a self,
        cx: &'a Context,
        class: Option<Class>,
        batches: Batches,
    ) -> Opening<'a, MessageReceipt> {
        match class {
            Some(class) => Box::pin(ready(self.messages(cx, class, batches))),
            None => Box::pin(self.append(cx, batches)),
        }
    }

    fn upload<'a>(
        &'a self,
        cx: &'a Context,
        parts: Streaming<SnapshotPart>,
    ) -> Opening<'a, SnapshotProgress> {
        Box::pin(self.snapshot(cx, parts))
    }
}
