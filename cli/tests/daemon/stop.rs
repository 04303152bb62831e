//! SIGTERM: the node neither fails calls nor waits for peers that are down.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use blixard_node::{
    admin::status::Admin,
    store::kv::{Kv as _, KvClient},
};
use blixard_rpc::Context;
use rustix::process::Signal;
use tokio::{task::JoinSet, time::timeout};

use crate::{PATIENCE, Process, cluster, leader};

/// Stops a node, and checks that the time for calls in flight has not passed.
async fn stop(node: &mut Process) {
    node.signal(Signal::TERM);
    let status = timeout(PATIENCE, node.child.wait()).await;
    assert!(status.expect("the node exits").unwrap().success());
}

/// Makes the time for calls in flight longer than the patience of the tests.
fn with_long_grace(text: String) -> String {
    format!("shutdown_grace = \"10m\"\n{text}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_transfers_its_role_and_fails_no_write() {
    let (folder, mut nodes) = cluster("stop-leader", 3, with_long_grace).await;
    let index = leader(&nodes).await;
    let admin = Admin::of(folder.path()).await.unwrap();
    let follower = KvClient::new(admin.channels[&((index as u64 + 1) % 3 + 1)].clone());
    let (mut writers, is_done) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
    for writer in 0..8 {
        let (kv, is_done) = (follower.clone(), Arc::clone(&is_done));
        let put = async move || {
            let cx = Context::with_deadline(PATIENCE);
            kv.put(&cx, writer.to_string(), String::new())
                .await
                .unwrap();
        };
        put().await;
        writers.spawn(async move {
            while !is_done.load(Ordering::Relaxed) {
                put().await;
            }
        });
    }
    stop(&mut nodes[index]).await;
    is_done.store(true, Ordering::Relaxed);
    writers.join_all().await;
    let log = nodes[index].log();
    assert!(log.contains("the leadership was transferred"), "{log}");
}

#[tokio::test]
async fn frozen_members_do_not_delay_the_exit() {
    for carry in ["grpc", "iroh"] {
        let change = |text: String| {
            with_long_grace(text.replace("carry = \"grpc\"", &format!("carry = \"{carry}\"")))
        };
        let (_folder, mut nodes) = cluster("stop-frozen", 3, change).await;
        let mut leader = nodes.remove(leader(&nodes).await);
        for node in &nodes {
            node.exports("blixard_raft_has_leader 1").await;
            node.signal(Signal::STOP);
        }
        stop(&mut leader).await;
        leader.logs("the leadership was not transferred").await;
        // The leader is gone, and the other follower is frozen.
        nodes[0].signal(Signal::CONT);
        stop(&mut nodes[0]).await;
    }
}
