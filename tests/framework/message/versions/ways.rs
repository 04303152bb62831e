//! The schemas are compared on every way between two peers, for calls of every shape.

use std::any::Any;

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Context, Layer as _, Memory, Peer, Relay, Router, Streaming, codec::Codec, connect,
    middleware::Retry, peers::ConnectedPeers, serve,
};

use super::service::{
    Handlers, assert_refused,
    old::{File, Note, Store as _, StoreClient},
};

/// A channel, and the servers behind it.
pub(super) type Way = (Channel, Box<dyn Any>);

macro_rules! ways {
    ($($way:ident)*) => {
        mod schemas_are_compared {
            $(#[tokio::test]
            async fn $way() {
                super::check(super::$way).await;
                super::super::gaps::check_shapes(super::$way).await;
            })*
        }
    };
}

ways!(memory memory_protobuf memory_reverse iroh iroh_reverse grpc dual relayed relayed_in_memory retried);

async fn check(way: impl AsyncFn(Router) -> Way) {
    for version in [Handlers::of_new, Handlers::of_swapped] {
        let handlers = Handlers::default();
        let (channel, _servers) = way(version(&handlers)).await;
        let client = StoreClient::new(channel);
        // The server compares in the first round, and remembers in the second.
        for _ in 0..2 {
            soon(conflicts_are_refused(&client)).await;
            assert_eq!(handlers.take(), [""; 0]);
            soon(other_methods_work(&client)).await;
            assert_eq!(
                handlers.take(),
                ["echo", "repeat", "measure", "chat", "tell"]
            );
        }
    }
}

async fn conflicts_are_refused(client: &StoreClient) {
    let files = || Streaming::from_iter([File::default()]);
    assert_refused(client.put(File::default()).await);
    assert_refused(async { client.list().await?.collect().await }.await);
    assert_refused(client.upload(files()).await);
    assert_refused(async { client.sync(files()).await?.collect().await }.await);
    client.touch(File::default()).await;
    assert_refused(client.flush().await);
}

async fn other_methods_work(client: &StoreClient) {
    let note = |bytes| Note {
        text: "a".repeat(bytes),
        count: 7,
    };
    assert_eq!(
        client
            .echo(&Context::background(), note(1))
            .await
            .unwrap()
            .count,
        7
    );
    let repeated = client
        .repeat(note(1))
        .await
        .unwrap()
        .collect()
        .await
        .unwrap();
    assert_eq!(repeated[0].count, 7);
    // More than a client keeps for sending a call again.
    let notes = Streaming::from_iter(vec![note(100_000); 8]);
    assert_eq!(client.measure(notes).await.unwrap(), 800_000);
    let chat = client.chat(Streaming::from_iter([note(1)])).await.unwrap();
    assert_eq!(chat.collect().await.unwrap()[0].count, 7);
    client.tell(note(1)).await;
    client.flush().await.unwrap();
    client.ping().await.unwrap();
}

#[tokio::test]
async fn each_member_of_a_group_compares_its_own_version() {
    let (same, other) = (Handlers::default(), Handlers::default());
    let mut servers = Vec::new();
    for router in [same.of_old(), other.of_swapped()] {
        servers.push(serve(router).bind("127.0.0.1:0").spawn().await.unwrap());
    }
    let tickets = Vec::from_iter(servers.iter().map(|it| it.ticket().to_string()));
    let client = StoreClient::new(connect(tickets.join(",")).await.unwrap());
    let (mut accepted, mut refused) = (0, 0);
    soon(async {
        while accepted < 5 || refused < 5 {
            match client.put(File::default()).await {
                Ok(()) => accepted += 1,
                outcome => {
                    assert_refused(outcome);
                    refused += 1;
                }
            }
        }
    })
    .await;
    assert_eq!((same.take().len(), other.take().len()), (accepted, 0));
    for _ in 0..4 {
        soon(other_methods_work(&client)).await;
    }
    assert_eq!(same.take().len() + other.take().len(), 4 * 5);
}

pub(super) async fn memory(router: Router) -> Way {
    (Channel::new(Memory::new(router)), Box::new(()))
}

async fn memory_protobuf(router: Router) -> Way {
    (
        Channel::new(Memory::new(router).with_codec(Codec::Protobuf)),
        Box::new(()),
    )
}

async fn memory_reverse(router: Router) -> Way {
    let peers = ConnectedPeers::new();
    let agent = Memory::new(Router::new())
        .offer(router)
        .join(&peers, Peer::Key([1; 32]));
    (peers.sessions()[0].channel(), Box::new(agent))
}

pub(super) async fn iroh(router: Router) -> Way {
    let server = serve(router).bind("127.0.0.1:0").spawn().await.unwrap();
    (connect(server.ticket()).await.unwrap(), Box::new(server))
}

async fn iroh_reverse(router: Router) -> Way {
    let (peers, endpoint) = (
        ConnectedPeers::new(),
        blixard_harness::net::endpoint().await,
    );
    let hub = blixard_harness::net::serve(Router::new().peers(&peers)).await;
    let channel = peers.channel(endpoint.id());
    let agent = connect(hub.peer().ticket())
        .endpoint(endpoint)
        .offer(router);
    (channel, Box::new((agent.await.unwrap(), hub)))
}

pub(super) async fn grpc(router: Router) -> Way {
    let server = serve(router)
        .without_iroh()
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let url = format!("http://{}", server.grpc_addr().unwrap());
    (connect(url).await.unwrap(), Box::new(server))
}

async fn dual(router: Router) -> Way {
    let server = serve(router)
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let url = format!("http://{}", server.grpc_addr().unwrap());
    (
        connect(server.ticket()).or(url).await.unwrap(),
        Box::new(server),
    )
}

pub(super) fn relay(to: &Way) -> Router {
    Router::new().fallback(Relay::new(to.0.clone()))
}

/// gRPC, iroh and gRPC again, as with `blixard proxy` and `blixard expose`.
pub(super) async fn relayed(router: Router) -> Way {
    let last = grpc(router).await;
    let middle = iroh(relay(&last)).await;
    let first = grpc(relay(&middle)).await;
    (first.0.clone(), Box::new([first, middle, last]))
}

/// A router with a layer forgets the descriptor of a method that it does not have.
async fn relayed_in_memory(router: Router) -> Way {
    let last = iroh(router).await;
    let first =
        memory(relay(&last).layer(blixard_rpc::middleware::Measure::server(&Default::default())))
            .await;
    (first.0, Box::new(last))
}

async fn retried(router: Router) -> Way {
    let (channel, server) = grpc(router).await;
    (Channel::new(Retry::new().layer(channel)), server)
}
