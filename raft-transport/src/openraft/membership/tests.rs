//! Tests of the membership with clusters of real engines and transports in memory.

use std::{collections::HashMap, io, sync::Mutex as Lock};

use blixard_harness::folder::Folder as TestFolder;
use blixard_rpc::{
    Channel, Dispatch, Memory, Router,
    call::{Request, Response},
};
use openraft::{BasicNode, Config};
use tokio::task::JoinSet;

use super::*;
use crate::{
    Member, Network, TransportConfig,
    openraft::{Clients, Machine, OpenRaft, State, StateStore, StoreOptions, Types, open},
};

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
type Members = Membership<C0, StateStore<Words>>;

/// The running members, which reach each other in memory.
#[derive(Clone, Default)]
struct Hub(Arc<Lock<HashMap<MemberId, Channel>>>);

struct Link(Hub, MemberId);

impl Dispatch for Link {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let channel = self.0.0.lock().unwrap().get(&self.1).cloned();
        let dead = || Status::unavailable("the member does not run").with_not_accepted();
        channel.ok_or_else(dead)?.dispatch(request).await
    }
}

struct Node {
    members: Members,
    _maintenance: JoinSet<()>,
}

impl Hub {
    /// Starts a member whose configuration contains the members 1 to 3.
    async fn start(&self, id: MemberId, folder: &TestFolder) -> Node {
        let mut config = TransportConfig::new("members", id);
        config.insecure = true;
        config.election_timeout = Duration::from_secs(1);
        config.snapshot.directory = folder.path().join(format!("{id}-incoming"));
        let hub = self.clone();
        let network =
            Network::new().custom(move |member, _| Channel::new(Link(hub.clone(), member.id())));
        let transport = Transport::new(config, network).unwrap();
        for id in 1..=3 {
            transport.set_member(Member::new(id)).unwrap();
        }
        let store = folder.path().join(id.to_string());
        let (log, state) = open(store, Words, &StoreOptions::default()).unwrap();
        let config = Config {
            heartbeat_interval: 300,
            election_timeout_min: 1000,
            election_timeout_max: 2000,
            enable_pre_vote: Some(true),
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let own = Folder::new(log.store_id());
        let clients = Clients::new(transport.clone()).folder(&own);
        let raft = Raft::new(id, config, clients, log, state).await.unwrap();
        let inbound = OpenRaft::new().folder(&own);
        inbound.set(raft.clone());
        let router = Router::new().add(transport.server(Arc::new(inbound)));
        let channel = Channel::new(Memory::new(router));
        self.0.lock().unwrap().insert(id, channel);
        let members = Membership::new(raft, transport).folder(&own);
        let mut maintenance = JoinSet::new();
        maintenance.spawn(members.clone().maintain());
        Node {
            members,
            _maintenance: maintenance,
        }
    }

    async fn stop(&self, node: Node) {
        self.0.lock().unwrap().remove(node.members.raft.node_id());
        node.members.raft.shutdown().await.unwrap();
    }
}

impl Node {
    async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !holds(self) {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "{what}: {:?}",
                self.members.members()
            );
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn voters(&self) -> Vec<MemberId> {
        let members = self.members.members().into_iter();
        members
            .filter(|(_, it)| it.is_voter)
            .map(|(id, _)| id)
            .collect()
    }

    fn knows(&self, id: MemberId) -> bool {
        self.members.transport.peer(id).is_some()
    }
}

/// Repeats an operation on the leader until it has this result, because a busy machine may elect another leader in between. Returns the
/// message of the error.
#[track_caller]
fn repeat<F>(
    nodes: &[&Node],
    expected: Option<Code>,
    operation: impl Fn(Members) -> F,
) -> impl Future<Output = String>
where
    F: Future<Output = Result<()>>,
{
    let caller = std::panic::Location::caller();
    async move {
        let began = Instant::now();
        loop {
            for node in nodes.iter().filter(|it| it.members.leading().is_ok()) {
                let error = operation(node.members.clone()).await.err();
                if error.as_ref().map(Status::code) == expected {
                    return error.map_or_else(String::new, |it| it.message().to_owned());
                }
                let in_time = began.elapsed() < Duration::from_secs(60);
                assert!(in_time, "{caller}: {error:?} instead of {expected:?}");
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_replaced_and_removed_while_the_cluster_runs() {
    let (hub, folder) = (Hub::default(), TestFolder::new("members"));
    let first = hub.start(1, &folder).await;
    let second = hub.start(2, &folder).await;
    let third = hub.start(3, &folder).await;

    // A cluster of an earlier release does not know the data folders. The leader adds them.
    let nodes: BTreeMap<u64, BasicNode> = (1..=2).map(|id| (id, BasicNode::new("old"))).collect();
    first.members.raft.initialize(nodes).await.unwrap();
    first
        .until("the folders are known", |it| {
            let members = it.members.members();
            members.len() == 2 && members.values().all(|it| it.info.store().is_some())
        })
        .await;

    // Member 4 is not in the configuration of the others.
    let fourth = hub.start(4, &folder).await;
    let key = |digit: &str| digit.repeat(64);
    let info = MemberInfo::new("new").with_field("key", key("4"));
    let all = [&first, &second, &third, &fourth];
    for _ in 0..2 {
        repeat(&all, None, |it| async move {
            it.add(3, MemberInfo::new("third")).await
        })
        .await;
        repeat(&all, None, |it| {
            let info = info.clone();
            async move { it.add(4, info).await }
        })
        .await;
    }
    // The others can commit the change without member 3, which may know member 4 only as a learner.
    third
        .until("member 3 knows the voter 4", |it| {
            it.knows(4) && it.voters() == [1, 2, 3, 4]
        })
        .await;
    for (id, digit, what) in [
        (4, "5", "member 4 exists with another key"),
        (5, "4", "member 4 has the same key"),
    ] {
        let info = info.clone().with_field("key", key(digit));
        let refused = repeat(&all, Some(Code::AlreadyExists), |it| {
            let info = info.clone();
            async move { it.add(id, info).await }
        });
        let refused = refused.await;
        assert!(refused.contains(what), "{refused}");
    }

    repeat(&all, None, |it| async move { it.transfer(4).await }).await;
    second
        .until("member 2 follows", |it| {
            it.members.metrics().current_leader == Some(4)
        })
        .await;
    let refused = second.members.remove(3).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(
        refused.message().contains("member 4 is the leader"),
        "{refused}"
    );

    // Member 2 loses its data. It refuses the leader, which its configuration contains, until it is replaced.
    repeat(&all, None, |it| async move { it.transfer(1).await }).await;
    let old = first.members.members()[&2].info.store();
    hub.stop(second).await;
    std::fs::remove_dir_all(folder.path().join("2")).unwrap();
    let second = hub.start(2, &folder).await;
    let problem = || second.members.folder.as_ref().unwrap().problem(2);
    second
        .until("member 2 knows that it has lost its data", |_| {
            problem().is_some()
        })
        .await;
    assert_eq!(second.members.metrics().last_log_index, None);
    let all = [&first, &second, &third, &fourth];
    for _ in 0..2 {
        repeat(&all, None, |it| async move {
            it.replace(2, MemberInfo::default()).await
        })
        .await;
    }
    second
        .until("member 2 votes", |it| it.voters() == [1, 2, 3, 4])
        .await;
    assert_ne!(second.members.members()[&2].info.store(), old);
    assert_eq!(problem(), None);

    // The others forget the address of a removed member that is not in their configuration.
    repeat(&all, None, |it| async move { it.remove(4).await }).await;
    first
        .until("member 4 is forgotten", |it| !it.knows(4) && it.knows(3))
        .await;
    assert_eq!(first.voters(), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_its_last_voter_and_its_majority() {
    let (hub, folder) = (Hub::default(), TestFolder::new("majority"));
    let first = hub.start(1, &folder).await;
    let second = hub.start(2, &folder).await;
    let info = |id| (id, MemberInfo::new("here"));
    first.members.form([info(1)].into()).await.unwrap();
    for (node, members) in [(&first, vec![info(1)]), (&second, vec![info(1), info(2)])] {
        let refused = node
            .members
            .form(members.into_iter().collect())
            .await
            .unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(
            refused
                .message()
                .contains("member 1 already belongs to a cluster"),
            "{refused}"
        );
    }
    first
        .until("the folder is known", |it| {
            let members = it.members.members();
            members.get(&1).is_some_and(|it| it.info.store().is_some())
        })
        .await;
    let all = [&first];
    let refused = repeat(&all, Some(Code::FailedPrecondition), |it| async move {
        it.remove(1).await
    });
    assert!(refused.await.contains("member 1 is the last voter"));
    repeat(&all, None, |it| async move { it.remove(2).await }).await;
    repeat(&all, None, |it| async move {
        it.add(2, MemberInfo::new("here")).await
    })
    .await;
    repeat(&[&first, &second], None, |it| async move {
        it.transfer(1).await
    })
    .await;
    hub.stop(second).await;
    first
        .until("the majority is lost", |it| {
            let answered = it.members.metrics().last_quorum_acked;
            answered.is_none_or(|at| at.elapsed() > Duration::from_secs(2))
        })
        .await;
    let refused = first.members.remove(1).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(
        refused.message().contains("[2] cannot be reached"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_data_of_another_cluster_is_refused() {
    let (hub, folder) = (Hub::default(), TestFolder::new("histories"));
    let first = hub.start(1, &folder).await;
    let second = hub.start(2, &folder).await;
    for (id, node) in [(1, &first), (2, &second)] {
        let members = [(id, MemberInfo::new("memory"))].into();
        node.members.form(members).await.unwrap();
        node.until("a leader", |it| {
            it.members.metrics().current_leader == Some(id)
        })
        .await;
    }
    for word in ["a", "b", "c"] {
        let written = second.members.raft.client_write(word.to_owned()).await;
        written.unwrap();
    }
    let refused = first.members.add(2, MemberInfo::new("memory")).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("does not have"), "{refused}");
    assert_eq!(first.voters(), [1]);
    assert_eq!(second.voters(), [2]);
}
