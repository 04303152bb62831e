//! Tests of the network with clusters of real engines in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
};

use futures_util::future::select_all;
use openraft::{
    BasicNode, Config, LogId, Membership, Raft, RaftMetrics, SnapshotPolicy, StoredMembership,
    Vote, async_runtime::watch::WatchReceiver, entry::RaftEntry, storage::RaftLogStorageExt as _,
    type_config::alias::SnapshotMetaOf,
};
use tokio::runtime::Builder;

use blixard_rpc::{Code, Streaming};

use super::*;
use crate::openraft::{
    Durability, Machine, OpenRaft, State, StateReader, StateStore, StoreOptions, Types, open,
    with_store::Notes,
};
use crate::{Engine, ReceivedSnapshot, snapshot::TemporaryFile};

/// Machine that stores every command as a key.
struct Words;

impl Machine for Words {
    type Command = String;
    type Answer = ();

    fn apply(&self, state: &mut State<'_>, word: String) -> io::Result<()> {
        state.put(word.as_bytes(), b"")
    }
}

type C0 = Types<Words>;
type In = OpenRaft<C0, StateStore<Words>>;

/// Members that reach each other in memory, and the set of disconnected members.
#[derive(Clone, Default)]
struct Hub(Arc<Mutex<Reach>>);

#[derive(Default)]
struct Reach {
    members: BTreeMap<u64, In>,
    cut: BTreeSet<u64>,
    /// Members whose responses state no program, with the number of append streams that were opened to them.
    outdated: BTreeMap<u64, u32>,
}

impl Hub {
    fn reach(&self, from: u64, to: u64) -> Result<In, Status> {
        let hub = self.0.lock().unwrap();
        if hub.cut.contains(&from) || hub.cut.contains(&to) {
            return Err(Status::unavailable("cut off"));
        }
        hub.members
            .get(&to)
            .cloned()
            .ok_or_else(|| Status::unavailable("the member is not running"))
    }

    fn cut(&self, member: u64) {
        self.0.lock().unwrap().cut.insert(member);
    }

    fn mend(&self, member: u64) {
        self.0.lock().unwrap().cut.remove(&member);
    }

    /// Removes the content of the notes if the response comes from an outdated member.
    fn response(&self, from: u64, response: RaftMessage) -> RaftMessage {
        if !self.0.lock().unwrap().outdated.contains_key(&from) {
            return response;
        }
        let notes = response.payload.windows(4).position(|it| it == b"\0nb\0");
        RaftMessage::new(response.term, response.payload.slice(..notes.unwrap() + 4))
    }

    /// Waits until the leader has opened two further append streams to an outdated member, and so has given up one.
    async fn reopened(&self, member: u64) {
        let streams = || self.0.lock().unwrap().outdated[&member];
        let before = streams();
        while streams() < before + 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[derive(Clone)]
struct Wire {
    from: u64,
    hub: Hub,
}

impl Carry for Wire {
    type Appends = BoxStream<'static, Result<RaftMessage, SendError>>;

    async fn ask(
        &self,
        to: MemberId,
        ask: Ask,
        message: RaftMessage,
        _: Duration,
    ) -> Result<RaftMessage, SendError> {
        let there = self.hub.reach(self.from, to)?;
        let response = there.ask(self.from, ask, message).await?;
        Ok(self.hub.response(to, response))
    }

    async fn append(
        &self,
        to: MemberId,
        mut requests: mpsc::Receiver<RaftMessage>,
    ) -> Result<Self::Appends, SendError> {
        let there = self.hub.reach(self.from, to)?;
        let (from, hub) = (self.from, self.hub.clone());
        let requests = futures_util::stream::poll_fn(move |cx| requests.poll_recv(cx));
        let requests = requests.map(move |it| hub.reach(from, to).map(|_| it));
        let answers = there.append(from, Streaming::new(requests)).await?;
        let hub = self.hub.clone();
        if let Some(streams) = hub.0.lock().unwrap().outdated.get_mut(&to) {
            *streams += 1;
        }
        Ok(answers.map(move |it| Ok(hub.response(to, it?))).boxed())
    }

    async fn snapshot(
        &self,
        to: MemberId,
        head: RaftMessage,
        snapshot: SnapshotFile,
    ) -> Result<RaftMessage, SendError> {
        let there = self.hub.reach(self.from, to)?;
        let (id, length) = (snapshot.id().unwrap(), snapshot.len_bytes().unwrap());
        let path = std::env::temp_dir().join(format!("blixard-received-{id}"));
        snapshot.copy_to(&path).unwrap();
        let file = TemporaryFile::open_unused(path).unwrap();
        let received = ReceivedSnapshot::new(id, head.term, head.payload, length, file);
        Ok(there.snapshot(self.from, received).await?)
    }
}

struct Member {
    raft: Raft<C0, StateStore<Words>>,
    state: StateReader<Words>,
}

async fn cluster() -> (Hub, Vec<Member>) {
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(200),
        max_in_snapshot_log_to_keep: 10,
        replication_lag_threshold: 300,
        enable_pre_vote: Some(true),
        ..Config::default()
    };
    let config = Arc::new(config.validate().unwrap());
    let hub = Hub::default();
    let mut members = Vec::new();
    for me in 1..=3 {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder =
            std::env::temp_dir().join(format!("blixard-network-{}-{next}", std::process::id()));
        let options = StoreOptions::default().durability(Durability::Memory);
        let (log, state) = open(folder, Words, &options).unwrap();
        let reader = state.reader();
        let folder = Folder::new(log.store_id());
        let network = Clients::over(
            me,
            Wire {
                from: me,
                hub: hub.clone(),
            },
        )
        .folder(&folder);
        let raft = Raft::new(me, Arc::clone(&config), network, log, state)
            .await
            .unwrap();
        let inbound = In::new().folder(&folder);
        inbound.set(raft.clone());
        hub.0.lock().unwrap().members.insert(me, inbound);
        members.push(Member {
            raft,
            state: reader,
        });
    }
    let nodes: BTreeMap<u64, BasicNode> = (1..=3).map(|id| (id, BasicNode::default())).collect();
    members[0].raft.initialize(nodes).await.unwrap();
    (hub, members)
}

// Generous time limit: a busy machine is not a failure.
const LONG: Option<Duration> = Some(Duration::from_secs(600));

/// Waits for a leader that has reached a majority, and returns it. Leaders that are replaced meanwhile are skipped.
async fn leader<'a>(members: impl IntoIterator<Item = &'a Member>) -> &'a Member {
    let members: Vec<&Member> = members.into_iter().collect();
    let mut metrics: Vec<_> = members.iter().map(|it| it.raft.metrics()).collect();
    let finding = async {
        loop {
            let leads = metrics.iter().position(|it| {
                let now = it.borrow_watched();
                now.current_leader == Some(now.id) && now.last_quorum_acked.is_some()
            });
            if let Some(leads) = leads {
                return members[leads];
            }
            let changes = metrics.iter_mut().map(|it| it.changed().boxed());
            select_all(changes).await.0.unwrap();
        }
    };
    timeout(LONG.unwrap(), finding).await.unwrap()
}

/// Writes to the current leader, which may change during the writes.
async fn write(
    members: impl IntoIterator<Item = &Member> + Clone,
    words: impl IntoIterator<Item = String>,
) -> u64 {
    let mut last = 0;
    for word in words {
        last = loop {
            let leads = leader(members.clone()).await;
            match leads.raft.client_write(word.clone()).await {
                Ok(written) => break written.log_id.index,
                Err(error) => assert!(error.forward_to_leader().is_some(), "{error}"),
            }
        };
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_survives_the_loss_of_its_leader_and_restores_it_with_a_snapshot() {
    let (hub, members) = cluster().await;
    write(&members, (0..50).map(|it| format!("before {it}"))).await;

    let first = leader(&members).await;
    hub.cut(*first.raft.node_id());
    let rest = members
        .iter()
        .filter(|it| it.raft.node_id() != first.raft.node_id());
    // More entries than the log keeps, so that the member needs a snapshot.
    let last = write(rest.clone(), (0..700).map(|it| format!("without {it}"))).await;
    for member in rest {
        let wait = member.raft.wait(LONG);
        let cut = |it: &RaftMetrics<C0>| it.purged.is_some_and(|it| it.index > 100);
        wait.metrics(cut, "the log was cut").await.unwrap();
    }

    hub.mend(*first.raft.node_id());
    for member in &members {
        member
            .raft
            .wait(LONG)
            .applied_index_at_least(Some(last), "all have all")
            .await
            .unwrap();
        let view = member.state.view().unwrap();
        for word in (0..50)
            .map(|it| format!("before {it}"))
            .chain((0..700).map(|it| format!("without {it}")))
        {
            assert!(view.get(word.as_bytes()).unwrap().is_some(), "{word}");
        }
    }
    let metrics = first.raft.metrics().borrow_watched().clone();
    assert!(
        metrics.snapshot.is_some_and(|it| it.index > 100),
        "it came by snapshot: {metrics:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leadership_transfer_is_immediate() {
    let (_hub, members) = cluster().await;
    let first = leader(&members).await;
    write(&members, ["one".to_owned()]).await;
    let to = members
        .iter()
        .find(|it| it.raft.node_id() != first.raft.node_id())
        .unwrap();
    first
        .raft
        .trigger()
        .transfer_leader(*to.raft.node_id())
        .await
        .unwrap();
    to.raft
        .wait(LONG)
        .metrics(
            |it| it.current_leader == Some(it.id) && it.last_quorum_acked.is_some(),
            "it leads",
        )
        .await
        .unwrap();
    write([to], ["two".to_owned()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_program_gets_no_entries_until_its_upgrade() {
    let (hub, members) = cluster().await;
    write(&members, ["before".to_owned()]).await;
    for member in &members {
        member.raft.runtime_config().elect(false);
    }
    let leader = &leader(&members).await.raft;
    let mut followers = members.iter().map(|it| &it.raft);
    let follower = followers.find(|it| it.node_id() != leader.node_id());
    let (follower, id) = follower.map(|it| (it, *it.node_id())).unwrap();

    hub.0.lock().unwrap().outdated.insert(id, 0);
    let unacknowledged = write(&members, ["noticed".to_owned()]).await;
    timeout(LONG.unwrap(), hub.reopened(id)).await.unwrap();
    let withheld = write(&members, ["withheld".to_owned()]).await;
    timeout(LONG.unwrap(), hub.reopened(id)).await.unwrap();
    assert!(follower.metrics().borrow_watched().last_log_index < Some(withheld));
    let replication = leader.metrics().borrow_watched().replication.clone();
    assert!(replication.unwrap()[&id].map(|it| it.index) < Some(unacknowledged));

    hub.0.lock().unwrap().outdated.clear();
    let wait = follower.wait(LONG);
    let caught_up = wait.applied_index_at_least(Some(withheld), "it has caught up");
    caught_up.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_without_a_program_is_refused_with_the_remedy() {
    let (hub, _members) = cluster().await;
    let message = AppendEntriesRequest::<C0> {
        vote: Vote::new_committed(99, 2),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let request = WithStore {
        message,
        store: None,
    };
    let heartbeat = encode(99, &Noted(request, Some(Notes::default()))).unwrap();
    let follower = hub.reach(2, 1).unwrap();
    let refusal = follower
        .ask(2, Ask::Heartbeat, heartbeat)
        .await
        .unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    let expected = "member 2 runs a release before 0.2.0: upgrade all members";
    assert!(refusal.message().starts_with(expected), "{refusal}");
}

/// Member that never answers. The flag tells whether it is known to be unreachable.
#[derive(Clone)]
struct Silent(bool);

impl Carry for Silent {
    type Appends = BoxStream<'static, Result<RaftMessage, SendError>>;

    async fn ask(
        &self,
        _: MemberId,
        _: Ask,
        _: RaftMessage,
        _: Duration,
    ) -> Result<RaftMessage, SendError> {
        Err(Status::deadline_exceeded("it is silent").into())
    }

    async fn append(
        &self,
        _: MemberId,
        requests: mpsc::Receiver<RaftMessage>,
    ) -> Result<Self::Appends, SendError> {
        let silence = async move {
            let _open = requests;
            Err(Status::deadline_exceeded("it is silent").into())
        };
        Ok(futures_util::stream::once(silence).boxed())
    }

    async fn snapshot(
        &self,
        _: MemberId,
        _: RaftMessage,
        _: SnapshotFile,
    ) -> Result<RaftMessage, SendError> {
        Err(Status::deadline_exceeded("it is silent").into())
    }

    fn is_down(&self, _: MemberId, _: Class) -> bool {
        self.0
    }
}

#[tokio::test]
async fn a_member_that_stays_silent_is_unreachable() {
    for is_down in [false, true] {
        let clients = Clients::<C0, _>::over(1, Silent(is_down));
        let mut client = clients.client(2, &BasicNode::default(), Purpose::Log);
        let is_told = |error: &RPCError<C0>| match error {
            RPCError::Unreachable(_) => is_down,
            RPCError::Timeout(_) => !is_down,
            _ => false,
        };
        let option = || RPCOption::new(Duration::from_secs(1));
        let request = VoteRequest::new(Vote::new(1, 1), None);
        let error = client.vote(request, option()).await.unwrap_err();
        assert!(is_told(&error), "{error}");
        let requests = futures_util::stream::iter([AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        }]);
        let mut answers = client.stream_append(requests, option()).await.unwrap();
        let error = answers.next().await.unwrap().unwrap_err();
        assert!(is_told(&error), "{error}");
    }
}

#[test]
fn a_copied_folder_asks_the_voters_although_its_engine_has_not_run_yet() {
    // Member 1 reaches no voter, so it must neither elect nor follow member 2.
    let start = async || {
        let options = StoreOptions::default().durability(Durability::Memory);
        let path = blixard_harness::folder::Folder::new("starting");
        let (mut log, state) = open(path.path(), Words, &options).unwrap();
        let voters = Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
        let entry = RaftEntry::new_membership(LogId::new_term_index(0, 0), voters);
        log.blocking_append([entry]).await.unwrap();
        let folder = Folder::copied(log.store_id(), async { Ok(()) });
        let hub = Hub::default();
        let network = Clients::over(1, Wire { from: 1, hub }).folder(&folder);
        let raft = Raft::new(1, Arc::default(), network, log, state).await;
        let inbound = In::new().folder(&folder);
        inbound.set(raft.unwrap());
        inbound
    };
    let answer = |ask, request: RaftMessage| {
        let runtime = || Builder::new_current_thread().enable_time().build().unwrap();
        let (of_engine, of_caller) = (runtime(), runtime());
        let inbound = of_engine.block_on(start());
        let mut answer = pin!(inbound.ask(2, ask, request));
        let early = async { timeout(Duration::from_millis(10), &mut answer).await };
        of_caller.block_on(early).unwrap_err();
        of_engine.block_on(answer)
    };

    let vote = VoteRequest::<C0>::new(Vote::new(5, 2), Some(LogId::new_term_index(4, 9)));
    let ballot = answer(Ask::Vote, encode(5, &vote).unwrap()).unwrap();
    assert!(!decode::<VoteResponse<C0>>(&ballot).unwrap().vote_granted);

    let heartbeat = AppendEntriesRequest::<C0> {
        vote: Vote::new_committed(5, 2),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let refused = answer(Ask::Heartbeat, encode(5, &heartbeat).unwrap()).unwrap_err();
    assert!(refused.message().contains("do not confirm"), "{refused}");
}

#[tokio::test]
async fn a_damaged_snapshot_does_not_reach_the_engine() {
    let path = std::env::temp_dir().join(format!("blixard-damaged-{}", std::process::id()));
    std::fs::write(&path, "no snapshot").unwrap();
    let file = TemporaryFile::open_unused(path).unwrap();
    let meta = SnapshotMetaOf::<C0> {
        last_log_id: None,
        last_membership: StoredMembership::default(),
    };
    let head = encode(1, &(VoteOf::<C0>::new_committed(1, 2), meta)).unwrap();
    let received = ReceivedSnapshot::new("damaged".to_owned(), 1, head.payload, 11, file);
    // Without this check, the request would fail because no engine is set.
    let refused = In::new().snapshot(2, received).await.unwrap_err();
    assert_eq!(refused.code(), Code::DataLoss, "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_speaks_for_another() {
    let (hub, members) = cluster().await;
    let first = leader(&members).await;
    let (leads, other) = (*first.raft.node_id(), *first.raft.node_id() % 3 + 1);
    let third = 6 - leads - other;
    // The sender claims to be another member, with a term that would replace the leader.
    let request = VoteRequest::<C0>::new(Vote::new(1000, other), None);
    let there = hub.reach(third, leads).unwrap();
    for ask in [Ask::Vote, Ask::PreVote] {
        let answer = there.ask(third, ask, encode(1000, &request).unwrap()).await;
        assert_eq!(answer.unwrap_err().code(), Code::PermissionDenied);
    }
    let request = AppendEntriesRequest::<C0> {
        vote: Vote::new_committed(1000, other),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let message = encode(1000, &request).unwrap();
    let answer = there.ask(third, Ask::Heartbeat, message.clone()).await;
    assert_eq!(answer.unwrap_err().code(), Code::PermissionDenied);
    for (message, code) in [
        (message, Code::PermissionDenied),
        (RaftMessage::new(1, vec![0xff; 2]), Code::InvalidArgument),
    ] {
        let answers = there.append(third, Streaming::from_iter([message])).await;
        let answers = answers.unwrap().collect().await;
        assert_eq!(answers.unwrap_err().code(), code);
    }
    let metrics = first.raft.metrics().borrow_watched().clone();
    assert!(metrics.current_term < 1000, "{metrics:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_a_lost_folder_do_not_reach_the_engine() {
    let (hub, members) = cluster().await;
    let leads = *leader(&members).await.raft.node_id();
    let from = leads % 3 + 1;
    let there = hub.reach(from, leads).unwrap();
    let lost = Some(StoreId::from([1; 16]));
    let vote = VoteOf::<C0>::new(1000, from);
    let append = AppendEntriesRequest::<C0> {
        vote: VoteOf::<C0>::new_committed(1000, from),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let meta = SnapshotMetaOf::<C0> {
        last_log_id: None,
        last_membership: StoredMembership::default(),
    };
    fn to(store: Option<StoreId>, message: impl Encode) -> RaftMessage {
        encode(1000, &WithStore { message, store }).unwrap()
    }
    for (ask, message) in [
        (Ask::Vote, to(lost, VoteRequest::<C0>::new(vote, None))),
        (Ask::PreVote, to(lost, VoteRequest::<C0>::new(vote, None))),
        (
            Ask::TransferLeader,
            to(lost, TransferLeaderRequest::<C0>::new(vote, leads, None)),
        ),
        (Ask::Heartbeat, to(lost, append.clone())),
    ] {
        let refused = there.ask(from, ask, message).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{ask:?}");
    }
    let requests = Streaming::from_iter([to(lost, append)]);
    let answers = there.append(from, requests).await.unwrap();
    let refused = answers.collect().await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let path = std::env::temp_dir().join(format!("blixard-lost-{}", std::process::id()));
    std::fs::write(&path, "").unwrap();
    let file = TemporaryFile::open_unused(path).unwrap();
    let head = to(lost, (vote, meta)).payload;
    let received = ReceivedSnapshot::new("lost".to_owned(), 1000, head, 0, file);
    let refused = there.snapshot(from, received).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);

    // None of the requests has changed the term. The response states the folder that the member has.
    let answer = there.ask(
        from,
        Ask::PreVote,
        to(None, VoteRequest::<C0>::new(vote, None)),
    );
    let answer: WithStore<VoteResponse<C0>> = decode(&answer.await.unwrap()).unwrap();
    assert!(answer.message.vote.leader_id().term < 1000);
    let found = answer.store.unwrap();
    let request = to(Some(found), VoteRequest::<C0>::new(vote, None));
    there.ask(from, Ask::PreVote, request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_append_stream_ends_when_the_engine_stops() {
    let (hub, members) = cluster().await;
    let there = hub.reach(1, 2).unwrap();
    let idle = Streaming::new(futures_util::stream::pending());
    let mut answers = there.append(1, idle).await.unwrap();
    members[1].raft.shutdown().await.unwrap();
    let end = timeout(Duration::from_secs(30), answers.next()).await;
    assert!(end.expect("the stream has ended").is_none());
}
