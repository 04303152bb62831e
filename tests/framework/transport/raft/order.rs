//! Urgent messages do not wait for other messages.

use std::{
    collections::BTreeMap,
    io::Cursor,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::net::{endpoint, soon};
use blixard_raft_transport::{
    Ask, Class, Event, Groups, Member, Network, OutgoingSnapshot, Purpose, RaftMessage, SendError,
    Standing, Transport, TransportConfig,
};
use blixard_rpc::{
    Channel, Dispatch, Priority, Result, Router, Status,
    call::{Request, Response},
    transport::iroh::{EndpointAddr, IrohConnector, IrohServer, SecretKey},
};
use futures_util::{FutureExt as _, stream};

use super::nodes::{Cluster, NAME, Over, Recorder, WITHIN, lock, numbered};

#[tokio::test(flavor = "multi_thread")]
async fn an_election_overtakes_a_blocked_log() {
    let cluster = Cluster::default();
    for over in [Over::Iroh, Over::Grpc] {
        let nodes = cluster.start(over, 2).await;
        let (peer, engine) = (nodes[0].transport.peer(2).unwrap(), &nodes[1].engine);
        engine.log_paused.send_replace(true);
        // More than the flow-control windows of a stream admit.
        for n in 0..200 {
            peer.send(Class::LogAppend, numbered(n, 64 * 1024)).unwrap();
        }
        peer.send(Class::Election, numbered(0, 64)).unwrap();
        peer.send_heartbeat(0, numbered(0, 64)).unwrap();
        soon(engine.until(|delivered| delivered.len() >= 2)).await;
        let classes: Vec<Class> = engine
            .delivered()
            .iter()
            .map(|(_, class, _)| *class)
            .collect();
        assert!(!classes.contains(&Class::LogAppend), "{over:?} {classes:?}");
        soon(peer.vote(RaftMessage::new(1, "x"), WITHIN))
            .await
            .unwrap();
        soon(peer.heartbeat(RaftMessage::new(1, "x"), WITHIN))
            .await
            .unwrap();
        engine.log_paused.send_replace(false);
        soon(engine.until(|delivered| delivered.len() >= 202)).await;
        let expected: Vec<u64> = (0..200).collect();
        assert_eq!(engine.numbers(Class::LogAppend), expected, "{over:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_overtakes_the_blocked_logs_of_other_groups() {
    let nodes = Cluster::default().start(Over::Iroh, 1).await;
    let (groups, endpoint) = (Groups::new(), endpoint().await);
    let network = Network::new().iroh(IrohConnector::new(endpoint.clone()));
    let receiver = Transport::new(TransportConfig::new(NAME, 2), network).unwrap();
    let server =
        IrohServer::new(Router::new().add(groups.server()).allow_everyone()).spawn(endpoint);
    let all = Vec::from_iter((0..8).map(|number| {
        let pair = [(&nodes[0].transport, 1), (&receiver, 2)].map(|(first, id)| {
            let group = first
                .group(TransportConfig::new(format!("g{number}"), id))
                .unwrap();
            group
                .set_members([nodes[0].member.clone(), Member::new(2).iroh(server.peer())])
                .unwrap();
            group
        });
        let engine = Arc::new(Recorder::default());
        engine.log_paused.send_replace(true);
        groups.add(&pair[1], Arc::clone(&engine)).unwrap();
        (pair[0].peer(2).unwrap(), engine, pair)
    }));
    for (peer, ..) in &all[1..] {
        for n in 0..100 {
            peer.send(Class::LogAppend, numbered(n, 64 * 1024)).unwrap();
        }
    }
    // The logs fill their windows during these votes.
    for _ in 0..200 {
        soon(all[0].0.vote(RaftMessage::new(1, "x"), WITHIN))
            .await
            .unwrap();
    }
    assert!(
        all.iter()
            .all(|it| it.1.numbers(Class::LogAppend).is_empty())
    );
    all.iter()
        .for_each(|it| _ = it.1.log_paused.send_replace(false));
    for (_, engine, _) in &all[1..] {
        soon(engine.until(|delivered| delivered.len() == 100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_sender_is_woken_when_the_queue_has_room() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let (peer, engine) = (nodes[0].transport.peer(2).unwrap(), &nodes[1].engine);
    soon(peer.room(Class::LogAppend)).await;
    engine.log_paused.send_replace(true);
    let mut count = 0;
    let refused = loop {
        match peer.send(Class::LogAppend, numbered(count, 64 * 1024)) {
            Ok(()) => count += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, SendError::Full(_)), "{refused}");
    // At most a quarter of the waiting messages can be in flight, so that the queue stays full.
    let mut room = pin!(peer.room(Class::LogAppend));
    assert!(room.as_mut().now_or_never().is_none());
    engine.log_paused.send_replace(false);
    soon(room).await;
    peer.send(Class::LogAppend, numbered(count, 64 * 1024))
        .unwrap();
    let all = count as usize + 1;
    soon(engine.until(|delivered| delivered.len() == all)).await;
    let expected: Vec<u64> = (0..=count).collect();
    assert_eq!(engine.numbers(Class::LogAppend), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_newest_heartbeat_waits() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let peer = nodes[0].transport.peer(2).unwrap();
    let beat = |n| {
        let peer = peer.clone();
        tokio::spawn(async move { peer.heartbeat(numbered(n, 8), Duration::from_secs(1)).await })
    };
    let beats: Vec<_> = (0..200).map(beat).collect();
    let (mut answered, mut superseded) = (0, 0);
    for beat in beats {
        match soon(beat).await.unwrap() {
            Ok(_) => answered += 1,
            Err(SendError::Superseded) => superseded += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert_eq!(answered + superseded, 200);
    assert!(answered >= 2 && superseded > 0, "{answered} {superseded}");
}

/// Records the priority and the connection of calls, and fails every call.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<BTreeMap<String, (Purpose, Priority)>>>);

struct RecordCalls(Purpose, Calls);

impl Dispatch for RecordCalls {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let name = request.method.path().rsplit('/').next().unwrap().to_owned();
        lock(&self.1.0).insert(name, (self.0, request.priority));
        Err(Status::unavailable("no server"))
    }
}

#[tokio::test]
async fn each_class_goes_with_its_priority_on_its_connection() {
    let notes = Calls::default();
    let noted = notes.clone();
    let network =
        Network::new().custom(move |_, purpose| Channel::new(RecordCalls(purpose, noted.clone())));
    let mut config = TransportConfig::new(NAME, 1);
    config.insecure = true;
    config.snapshot.give_up_after = Duration::ZERO;
    let transport = Transport::new(config, network).unwrap();
    transport.set_member(Member::new(2)).unwrap();
    let peer = transport.peer(2).unwrap();
    for ask in [Ask::Vote, Ask::PreVote, Ask::TransferLeader, Ask::Heartbeat] {
        peer.ask(ask, numbered(0, 8), WITHIN).await.unwrap_err();
    }
    let requests = stream::iter([numbered(0, 8)]);
    peer.append(requests).await.unwrap_err();
    for class in [Class::Election, Class::Heartbeat, Class::LogAppend] {
        peer.send(class, numbered(0, 8)).unwrap();
    }
    let snapshot = OutgoingSnapshot {
        id: "x".to_owned(),
        term: 1,
        payload: "".into(),
        total_bytes: 0,
        source: Cursor::new(Vec::new()),
    };
    soon(peer.snapshot(snapshot)).await.unwrap_err();
    let expected = [
        ("Vote", Class::Election),
        ("PreVote", Class::Election),
        ("TransferLeader", Class::Election),
        ("ElectionMessages", Class::Election),
        ("Heartbeat", Class::Heartbeat),
        ("HeartbeatMessages", Class::Heartbeat),
        ("Append", Class::LogAppend),
        ("AppendMessages", Class::LogAppend),
        ("Snapshot", Class::Snapshot),
    ];
    soon(async {
        while lock(&notes.0).len() < expected.len() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let found = lock(&notes.0).clone();
    for (name, class) in expected {
        assert_eq!(found[name], (class.purpose(), class.priority()), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dial_that_hangs_holds_up_no_other_member() {
    let cluster = Cluster::default();
    let nodes = cluster
        .start_with(Over::Iroh, 2, |config| config.election_timeout = WITHIN)
        .await;
    // This socket receives packets and never answers, so that a dial lasts until its timeout.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let key = SecretKey::generate().public();
    let address = EndpointAddr::new(key).with_ip_addr(silent.local_addr().unwrap());
    nodes[0]
        .transport
        .set_member(Member::new(3).iroh(address))
        .unwrap();
    let (there, away) = (
        nodes[0].transport.peer(2).unwrap(),
        nodes[0].transport.peer(3).unwrap(),
    );
    let mut order = Vec::new();
    let mut hanging = Box::pin(away.vote(RaftMessage::new(1, "x"), WITHIN));
    let mut answered = Box::pin(async {
        for _ in 0..3 {
            there.vote(RaftMessage::new(1, "x"), WITHIN).await.unwrap();
        }
    });
    // The dial has begun before any other request.
    assert!(futures_util::poll!(&mut hanging).is_pending());
    soon(async {
        while order.len() < 2 {
            tokio::select! {
                failed = &mut hanging, if !order.contains(&"away") => {
                    failed.unwrap_err();
                    order.push("away");
                }
                () = &mut answered, if !order.contains(&"there") => order.push("there"),
            }
        }
    })
    .await;
    assert_eq!(order, ["there", "away"]);

    // The engine was told that the old address is down. That does not apply to a new address.
    let is = |expected| move |event: &Event| matches!(event, Event::Standing { peer: 3, standing, .. } if *standing == expected);
    let engine = &nodes[0].engine;
    let down = engine.wait_for_events(|events| events.iter().any(is(Standing::Down)));
    soon(async {
        tokio::select! {
            () = down => {}
            () = async { loop { let _ = away.vote(RaftMessage::new(1, "x"), WITHIN).await; } } => {}
        }
    })
    .await;
    let moved = Member::new(3).iroh(SecretKey::generate().public());
    nodes[0].transport.set_member(moved).unwrap();
    assert!(engine.events.borrow().iter().any(is(Standing::Up)));
}
