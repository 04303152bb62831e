//! The maintenance of a member, when it runs in the middle of a step of the engine, as it can on another thread.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use blixard_harness::{
    folder::Folder,
    net::{soon, when_free},
};
use blixard_raft_transport::{
    Network, Transport, TransportConfig,
    openraft::{
        Clients, Machine, MemberInfo, Membership, State, StateStore, StoreOptions, Types,
        engine_config, open,
    },
};
use blixard_rpc::{Channel, Memory, Router, transport::iroh::SecretKey};
use futures_util::FutureExt as _;
use openraft::{BasicNode, Raft, async_runtime::watch::WatchReceiver as _};
use tokio::task::{unconstrained, yield_now};
use tracing_subscriber::util::SubscriberInitExt as _;

struct Nothing;

impl Machine for Nothing {
    type Command = u8;
    type Answer = ();

    fn apply(&self, _: &mut State<'_>, _: u8) -> io::Result<()> {
        Ok(())
    }
}

/// Starts member 1, whose configuration contains no other member. No member answers it.
async fn start(folder: &Folder) -> (Raft<Types<Nothing>, StateStore<Nothing>>, Transport) {
    let mut config = TransportConfig::new("maintenance", 1);
    config.insecure = true;
    config.snapshot.directory = folder.path().join("incoming");
    let engine = Arc::new(engine_config(&config));
    let network = Network::new().custom(|_, _| Channel::new(Memory::new(Router::new())));
    let transport = Transport::new(config, network).unwrap();
    // The tasks of the previous engine release the folder in the background.
    let (log, state) = when_free(|| async {
        match open(folder.path(), Nothing, &StoreOptions::default()) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => None,
            opened => Some(opened.unwrap()),
        }
    })
    .await;
    let raft = Raft::new(1, engine, Clients::new(transport.clone()), log, state).await;
    (raft.unwrap(), transport)
}

#[tokio::test]
async fn a_restarted_member_learns_the_others_without_a_leader() {
    let folder = Folder::new("maintenance");
    let (raft, _) = start(&folder).await;
    let key = || SecretKey::generate().public().to_string();
    let node = || BasicNode::new(MemberInfo::new("").with_field("key", key()));
    let nodes = BTreeMap::from([(1, node()), (2, node())]);
    raft.initialize(nodes).await.unwrap();
    raft.shutdown().await.unwrap();
    drop(raft);

    let (raft, transport) = start(&folder).await;
    let maintenance = Membership::new(raft.clone(), transport.clone()).maintain();
    let maintenance = Mutex::new(unconstrained(maintenance).boxed());
    let (announced, all) = (raft.server_metrics(), raft.metrics());
    let was_between = Arc::new(AtomicBool::new(false));
    let is_between = Arc::clone(&was_between);
    let poll = Arc::new(move || {
        if announced.borrow_watched().membership_config != all.borrow_watched().membership_config {
            is_between.store(true, Relaxed);
        }
        assert!(
            maintenance
                .lock()
                .unwrap()
                .as_mut()
                .now_or_never()
                .is_none()
        );
    });
    // With a single subscriber, a test on another thread could disable a log line for this one.
    let _other = tracing_subscriber::fmt()
        .with_env_filter("off")
        .set_default();
    // The engine writes a line to the log between the updates of its two kinds of metrics.
    let at_each_line = Arc::clone(&poll);
    let _log = tracing_subscriber::fmt()
        .with_env_filter("openraft::core=debug")
        .with_writer(move || {
            at_each_line();
            io::sink()
        })
        .set_default();
    soon(async {
        while transport.peer(2).is_none() {
            yield_now().await;
            poll();
        }
    })
    .await;
    assert!(was_between.load(Relaxed), "the test has missed its moment");
}
