//! Balanced calls, and calls to all members.

use std::{
    cell::Cell,
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use blixard_rpc::{
    Group, Status,
    peers::Answers,
    transport::iroh::{IrohPeer, address_lookup::MemoryLookup},
};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::*;

const MAX_ADDRESSES: usize = 256;

/// Makes at least a hundred calls, until exactly these members have answered.
async fn answered_by(channel: &Channel, expected: &[&str]) {
    let (mut names, mut calls) = (BTreeSet::new(), 0);
    soon(async {
        while calls < 100 || names.len() < expected.len() {
            names.insert(name(channel.clone()).await.unwrap());
            calls += 1;
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(Vec::from_iter(names), expected);
}

#[tokio::test]
async fn a_list_of_targets_is_balanced_over_all_transports() {
    let (a, b, c) = (start("a").await, start("b").await, start("c").await);
    let list = format!(
        "\u{feff}{}\r\n\r\n{}, {},\n",
        a.ticket(),
        b.ticket(),
        c.grpc_url().unwrap()
    );
    answered_by(&connect(&list).await.unwrap(), &["a", "b", "c"]).await;
    answered_by(&a.connect(&list).await.unwrap(), &["a", "b", "c"]).await;
}

#[tokio::test]
async fn members_change_while_their_calls_continue() {
    let (a, b) = (start("a").await, start("b").await);
    let group = Group::connect([""; 0]).lazy().await.unwrap();
    fails(name(group.channel()).await, Code::Unavailable, "no members");
    fails(
        group.call_all(name).first().await,
        Code::Unavailable,
        "0 can be called",
    );
    group.set([a.ticket()]).unwrap();
    let (sender, parts) = Streaming::strict_channel(1);
    sender.send(Bytes::new()).await.unwrap();
    let mut echoed = NodeClient::new(group.channel()).echo(parts).await.unwrap();
    echoed.next().await.unwrap().unwrap();
    group.set([b.ticket(), a.ticket()]).unwrap();
    answered_by(&group.channel(), &["a", "b"]).await;
    assert_eq!(group.call_all(name).quorum(2).await.unwrap().len(), 2);
    assert_eq!(a.peers().sessions().len(), 1);
    group.members()[0].1.close().await.unwrap();
    group.set([b.ticket()]).unwrap();
    answered_by(&group.channel(), &["b"]).await;
    sender.finish();
    assert!(echoed.next().await.is_none());
}

#[tokio::test]
async fn invalid_members_are_named_and_change_nothing() {
    let a = start("a").await;
    fails(
        Group::connect([""; 0]).await,
        Code::InvalidArgument,
        "no members",
    );
    fails(connect(" , ").await, Code::InvalidArgument, "no members");
    let group = Group::connect([a.ticket()]).await.unwrap();
    let moved = a.endpoint().addr().with_ip_addr(([127, 0, 0, 1], 1).into());
    fails(
        connect(a.ticket()).offer(node("a")).offer(node("b")).await,
        Code::InvalidArgument,
        "one offer",
    );
    let many = (0..=MAX_ADDRESSES).map(|it| format!("unix:/missing/{it}"));
    for (members, says) in [
        (vec![a.ticket(), a.ticket()], "in the group already"),
        (
            vec![a.ticket(), IrohPeer::from(moved).ticket()],
            "in the group already",
        ),
        (vec![a.ticket(), "nonsense".to_owned()], "member 2"),
        (many.collect(), "MAX_ADDRESSES"),
    ] {
        fails(group.set(&members), Code::InvalidArgument, says);
        fails(
            connect(members.join("\n")).await,
            Code::InvalidArgument,
            says,
        );
    }
    answered_by(&group.channel(), &["a"]).await;
}

#[tokio::test]
async fn a_member_that_restarts_fails_no_call_and_is_used_again() {
    for target in [Serving::ticket, |it: &Serving| it.grpc_url().unwrap()] {
        let (a, b, c) = (start("a").await, start("b").await, start("c").await);
        let channel = Group::connect([&a, &b, &c].map(target))
            .await
            .unwrap()
            .channel();
        answered_by(&channel, &["a", "b", "c"]).await;
        let (client, is_over) = (NodeClient::new(channel.clone()), Cell::new(false));
        let load = (0..16).map(async |_| {
            while !is_over.get() {
                client.sleep(Duration::from_millis(5)).await.unwrap();
            }
        });
        tokio::join!(join_all(load), async {
            let restart = stop(c).await;
            answered_by(&channel, &["a", "b"]).await;
            restart.await;
            answered_by(&channel, &["a", "b", "restarted"]).await;
            is_over.set(true);
        });
    }
}

#[tokio::test]
async fn an_agent_offers_its_services_to_each_hub_that_a_lookup_finds() {
    // A lookup has no secrets of tickets.
    let open = async |name| {
        serve(node(name))
            .allow_everyone()
            .bind("127.0.0.1:0")
            .spawn()
            .await
            .unwrap()
    };
    let hubs = [open("a").await, open("b").await];
    let lookup = MemoryLookup::from_endpoint_info(hubs.iter().map(|it| it.endpoint().addr()));
    let group = Group::connect(hubs.iter().map(Serving::id)).address_lookup(lookup);
    let group = group.offer(node("agent")).await.unwrap();
    for hub in &hubs {
        let session = connected(&mut hub.peers().events()).await;
        assert_eq!(name(session.channel()).await.unwrap(), "agent");
    }
    let session = hubs[1].peers().sessions().remove(0);
    let removed = group.members().remove(1).1;
    group.set([hubs[0].id()]).unwrap();
    fails(name(removed).await, Code::FailedPrecondition, "removed");
    soon(session.closed()).await;
}

/// Returns members that answer after so many seconds, or fail if the number is negative.
fn scripted(script: &'static [i64]) -> Answers<'static, i64, ()> {
    let members = script.iter().map(|it| (*it, Channel::new(Router::new())));
    let script = Arc::new(Mutex::new(script.iter()));
    Answers::new(members, move |_| {
        let seconds = *script.lock().unwrap().next().unwrap();
        async move {
            sleep(Duration::from_secs(seconds.unsigned_abs())).await;
            (seconds > 0)
                .then_some(())
                .ok_or_else(|| Status::aborted("scripted"))
        }
    })
}

#[tokio::test(start_paused = true)]
async fn answers_come_as_they_arrive_within_the_concurrency() {
    for (concurrency, order, seconds) in
        [(9, [1, -2, 4], 4), (2, [-2, 1, 4], 4), (0, [4, -2, 1], 7)]
    {
        let began = Instant::now();
        let answers = scripted(&[4, -2, 1])
            .concurrency(concurrency)
            .collect()
            .await;
        assert_eq!(answers.iter().map(|it| it.0).collect::<Vec<_>>(), order);
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_ends_as_soon_as_it_is_decided() {
    let began = Instant::now();
    assert_eq!(scripted(&[99, -1, 2]).first().await.unwrap(), (2, ()));
    assert_eq!(
        scripted(&[99, 2, 1]).quorum(2).await.unwrap(),
        [(1, ()), (2, ())]
    );
    fails(
        scripted(&[99, -1, -2]).quorum(2).await,
        Code::Aborted,
        "2 failed; the last one, -2: scripted",
    );
    fails(
        scripted(&[99]).quorum(2).await,
        Code::Unavailable,
        "too few",
    );
    assert_eq!(began.elapsed().as_secs(), 6);
}

#[tokio::test]
async fn a_quorum_counts_only_the_one_way_calls_that_were_handled() {
    #[blixard_rpc::iroh_service]
    trait Replica {
        #[rpc(oneway)]
        async fn store(&self, _value: u32) {}
    }
    impl Replica for () {}

    let live = || Channel::new(Memory::new(ReplicaServer::new(())));
    let lacking = || Channel::new(Memory::new(Router::new()));
    for (count, is_reached) in [(1, true), (2, false)] {
        let members = [(1, lacking()), (2, live()), (3, lacking())];
        let store = async |to: Channel| {
            ReplicaClient::new(to).store(7).await;
            Ok::<_, Status>(())
        };
        let counted = Answers::new(members, store).quorum(count).await;
        assert_eq!(counted.ok(), is_reached.then(|| vec![(2, ())]));
    }
}

#[tokio::test]
async fn a_quorum_counts_no_one_way_call_that_was_never_sent() {
    #[blixard_rpc::iroh_service]
    trait Replica {
        #[rpc(oneway)]
        async fn store(&self, _value: String) {}
    }
    impl Replica for () {}

    let members = [1, 2].map(|number| (number, Channel::new(Memory::new(ReplicaServer::new(())))));
    for has_layer in [false, true] {
        for (bytes, is_reached) in [(11 << 20, false), (1, true)] {
            let store = async |to: Channel| {
                let (value, retry) = ("x".repeat(bytes), blixard_rpc::middleware::Retry::new());
                if has_layer {
                    ReplicaClient::new(blixard_rpc::Layer::layer(&retry, to))
                        .store(value)
                        .await;
                } else {
                    ReplicaClient::new(to).store(value).await;
                }
                Ok::<_, Status>(())
            };
            let counted = Answers::new(members.clone(), store).quorum(2).await;
            assert_eq!(counted.is_ok(), is_reached, "{bytes} bytes: {counted:?}");
        }
    }
}
