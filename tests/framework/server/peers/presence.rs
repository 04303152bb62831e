//! Events and state of connections, on the server and on the client.

use std::sync::Arc;

use blixard_rpc::{
    Layer as _,
    middleware::Retry,
    peers::{ConnectedPeers, NetworkPath},
};

use super::*;

const MAX_UNREAD_EVENTS: usize = 16_384;

#[tokio::test]
async fn each_connection_has_events_and_state_of_its_own() {
    let (hub, cx) = (start("hub").await, Context::background());
    let mut events = hub.peers().events();
    for way in Way::ALL {
        let client = NodeClient::new(way.connect(&hub, None).await);
        assert_eq!(client.visit(&cx).await.unwrap(), 1);
        assert_eq!(client.clone().visit(&cx).await.unwrap(), 2);
        let session = connected(&mut events).await;
        assert_eq!(hub.peers().sessions(), std::slice::from_ref(&session));
        assert_eq!(session.peer().key().is_some(), way != Way::Grpc);
        let state = Arc::downgrade(&session.get::<u32>().unwrap());
        drop(client);
        let (ended, why) = disconnected(&mut events).await;
        assert!(ended == session && why.contains("closed"), "{way:?}: {why}");
        assert!(state.upgrade().is_none() && hub.peers().sessions().is_empty());
        session.set(3_u32);
        assert_eq!(session.get::<u32>(), None);
    }
}

#[tokio::test]
async fn closing_a_peer_ends_its_calls_and_its_state() {
    let cx = Context::background();
    for way in Way::ALL {
        let hub = start("hub").await;
        let client = NodeClient::new(way.connect(&hub, None).await);
        client.visit(&cx).await.unwrap();
        let numbers = client.follow(0).await.unwrap();
        hub.peers().sessions()[0].close("banned\nfor now");
        if way == Way::Memory {
            fails(client.name().await, Code::Unavailable, r"banned\nfor now");
            continue;
        }
        let says = if way == Way::Iroh {
            r"banned\nfor now"
        } else {
            ""
        };
        fails(soon(numbers.collect()).await, Code::Unavailable, says);
        until_state(client.channel(), |it| !it.is_connected()).await;
        assert_eq!(client.visit(&cx).await.unwrap(), 1);
    }
}

#[tokio::test]
async fn a_slow_listener_learns_how_many_events_it_has_missed() {
    let peers = ConnectedPeers::new();
    let (mut events, memory) = (peers.events(), Memory::new(node("hub")));
    for _ in 0..MAX_UNREAD_EVENTS / 2 + 3 {
        drop(memory.clone().join(&peers, Peer::Key([1; 32])));
    }
    assert!(matches!(events.next().await, Some(PeerEvent::Missed(6))));
    drop(peers);
    assert_eq!(events.count().await, MAX_UNREAD_EVENTS);
}

#[tokio::test]
async fn only_accepted_peers_are_called_and_each_once() {
    let key = SecretKey::generate();
    let trusted = Peer::from(key.public());
    let peers = ConnectedPeers::only(move |peer| *peer == trusted);
    let hub = on_both(node("hub").peers(&peers)).spawn().await.unwrap();
    let as_trusted = || connect(hub.ticket()).key(key.clone());
    let clients = [
        Way::Iroh.connect(&hub, Some(node("stranger"))).await,
        as_trusted().offer(node("old")).await.unwrap(),
        as_trusted().offer(node("new")).await.unwrap(),
        as_trusted().await.unwrap(),
    ];
    name(clients[3].clone()).await.unwrap();
    assert_eq!(peers.sessions().len(), 3);
    let mut answers = peers.call_all(name);
    assert_eq!(answers.remaining(), 1);
    assert_eq!(
        answers.first().await.unwrap(),
        (key.public().into(), "new".to_owned())
    );
}

#[tokio::test]
async fn a_client_sees_its_state_and_path_through_layers() {
    for over_iroh in [true, false] {
        let hub = start("hub").await;
        let (target, expected) = match over_iroh {
            true => (
                hub.ticket(),
                NetworkPath::Direct(hub.endpoint().bound_sockets()[0]),
            ),
            false => (hub.grpc_url().unwrap(), NetworkPath::Other),
        };
        let channel = Channel::new(Retry::new().layer(connect(target).lazy().await.unwrap()));
        let mut states = channel.states();
        assert_eq!(states.next().await, Some(ChannelState::Idle));
        let mut hub = hub;
        for _ in 0..2 {
            name(channel.clone()).await.unwrap();
            let state = soon(states.next()).await.unwrap();
            assert!(
                matches!(&state, ChannelState::Connected { path, .. } if *path == expected),
                "{state}"
            );
            hub = stop(hub).await.await;
        }
        channel.close().await.unwrap();
        assert_eq!(states.collect::<Vec<_>>().await, [ChannelState::Closed]);
    }
}
