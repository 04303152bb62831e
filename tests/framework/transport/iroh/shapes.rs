//! Calls of every shape between two real iroh endpoints on loopback.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_rpc::{
    Channel, Code, Result, Router, Streaming, iroh_service,
    transport::iroh::{
        ALPN, Endpoint, IrohConnection, IrohConnector, IrohServer, SecretKey, ServerHandle,
        presets, transport_config,
    },
};
use bytes::Bytes;

#[iroh_service(package = "test.v1")]
trait Echo {
    async fn echo(&self, data: Bytes) -> Result<Bytes>;
    async fn slow(&self, data: Bytes) -> Result<Bytes>;
    async fn repeat(&self, data: String, #[tag(2)] times: u32) -> Result<Streaming<String>>;
    async fn count(&self, items: Streaming<String>) -> Result<u64>;
    async fn chat(&self, items: Streaming<String>) -> Result<Streaming<String>>;
    async fn boom(&self) -> Result<String>;
    async fn expensive(&self, times: u32) -> Result<Streaming<u64>>;
}

struct Server;

impl Echo for Server {
    async fn echo(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }
    async fn slow(&self, data: Bytes) -> Result<Bytes> {
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(data)
    }
    async fn repeat(&self, data: String, times: u32) -> Result<Streaming<String>> {
        Ok(Streaming::from_iter(
            (0..times).map(move |n| format!("{data}{n}")),
        ))
    }
    async fn count(&self, mut items: Streaming<String>) -> Result<u64> {
        let mut n = 0;
        while let Some(item) = items.next().await {
            item?;
            n += 1;
        }
        Ok(n)
    }
    async fn chat(&self, items: Streaming<String>) -> Result<Streaming<String>> {
        Ok(items)
    }
    async fn boom(&self) -> Result<String> {
        panic!("boom")
    }
    async fn expensive(&self, times: u32) -> Result<Streaming<u64>> {
        let turns = Arc::new(AtomicU64::new(0));
        let other = Arc::clone(&turns);
        tokio::spawn(async move {
            while Arc::strong_count(&other) > 1 {
                other.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        });
        Ok(Streaming::from_iter((0..times).map(move |_| {
            // An item that needs the processor for that long has the same effect as this sleep.
            std::thread::sleep(Duration::from_millis(2));
            turns.load(Ordering::Relaxed)
        })))
    }
}

async fn endpoint() -> Endpoint {
    Endpoint::builder(presets::Minimal)
        .secret_key(SecretKey::generate())
        .alpns(vec![ALPN.to_vec()])
        .clear_ip_transports()
        .bind_addr("127.0.0.1:0")
        .expect("the loopback address is valid")
        .transport_config(transport_config())
        .bind()
        .await
        .expect("loopback can be bound")
}

async fn pair() -> (ServerHandle, IrohConnection) {
    let server = IrohServer::new(Router::new().add(EchoServer::new(Server)).allow_everyone())
        .spawn(endpoint().await);
    let connection = IrohConnector::new(endpoint().await)
        .dial(server.endpoint().addr())
        .await
        .expect("the server accepts the connection");
    (server, connection)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_shape() {
    let (server, connection) = pair().await;
    let client = EchoClient::new(connection.clone());
    for round in 0..2 {
        assert_eq!(client.echo(Bytes::from_static(b"hi")).await.unwrap(), "hi");
        assert_eq!(client.slow(Bytes::from_static(b"hi")).await.unwrap(), "hi");
        let big = Bytes::from(vec![7; 3 << 20]);
        assert_eq!(client.echo(big.clone()).await.unwrap(), big);
        let items = client
            .repeat("x".into(), 1000)
            .await
            .unwrap()
            .collect()
            .await
            .unwrap();
        assert_eq!(items.len(), 1000);
        assert_eq!(items[999], "x999");
        let names = Streaming::from_iter((0..500).map(|n| n.to_string()));
        assert_eq!(client.count(names).await.unwrap(), 500);
        let (sender, stream) = Streaming::strict_channel(1);
        let mut back = client.chat(stream).await.unwrap();
        for n in 0..50 {
            sender.send(format!("m{n}")).await.unwrap();
            assert_eq!(back.next().await.unwrap().unwrap(), format!("m{n}"));
        }
        sender.finish();
        assert!(back.next().await.is_none());
        assert_eq!(client.boom().await.unwrap_err().code(), Code::Unknown);
        connection.hello().await.unwrap();
        println!("round {round} over");
    }
    server.shutdown(Duration::from_secs(1)).await;
    let error = client.echo(Bytes::new()).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
}

#[tokio::test]
async fn expensive_items_leave_time_for_other_tasks() {
    let (_server, connection) = pair().await;
    let items = EchoClient::new(connection).expensive(100).await.unwrap();
    let turns = items.collect().await.unwrap();
    // The runtime has one thread, so that the other task can only run between two items.
    let most = turns.chunk_by(|a, b| a == b).map(<[u64]>::len).max();
    assert!(most.unwrap() <= 2, "{turns:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_calls_at_once() {
    let (_server, connection) = pair().await;
    let client = EchoClient::new(Channel::new(connection));
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..1500u32 {
        let client = client.clone();
        tasks.spawn(async move {
            let data = Bytes::from(vec![n as u8; (n % 300) as usize * 300]);
            let back = if n % 2 == 0 {
                client.echo(data.clone()).await
            } else {
                client.slow(data.clone()).await
            };
            assert_eq!(back.unwrap(), data);
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.unwrap();
    }
}

/// The QUIC implementation repeats unacknowledged packets in pairs, and the second packet of a pair cannot be larger than the first. The
/// settings must not cause a frame that is written without regard to this size.
#[tokio::test]
async fn a_peer_that_is_lost_directly_after_the_handshake_causes_no_panic() {
    use blixard_harness::{net, udp::UdpRelay};

    let lose = async |cancelled: u32| {
        let Some(server) = net::endpoint_v6().await else {
            return blixard_harness::tools::skip("this machine has no IPv6 on loopback");
        };
        let relay = UdpRelay::before(server.bound_sockets()[0]).await.unwrap();
        relay.delay(Duration::from_millis(20));
        let client = net::endpoint().await;
        let address = iroh::EndpointAddr::new(server.id()).with_ip_addr(relay.address());
        let accepted = async { server.accept().await.unwrap().await };
        let (dialled, accepted) = tokio::join!(client.connect(address, ALPN), accepted);
        relay.cut(true);
        let sides = [dialled.unwrap(), accepted.unwrap()];
        // Each cancelled stream causes a packet with four bytes of content.
        for _ in 0..cancelled {
            for side in &sides {
                side.open_uni().await.unwrap().reset(0_u32.into()).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let sent = || sides[0].stats().udp_tx.datagrams;
        let before = sent();
        while sent() < before + 10 && sides[0].close_reason().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // A panic would have poisoned the lock of the connection.
        for side in sides {
            assert!(side.stats().frame_tx.reset_stream >= u64::from(cancelled));
        }
    };
    futures_util::future::join_all((1..=4).map(lose)).await;
}
