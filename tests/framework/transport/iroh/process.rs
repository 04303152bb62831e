//! Two processes with two keys and real QUIC between them; `peer.rs` is the other process. Tests calls in normal
//! operation, and after either process is killed.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use blixard_harness::{
    net::{endpoint, soon},
    talk::{Talk, TalkClient, Talker},
};
use blixard_rpc::{
    Channel, Code, Context, Pool, Streaming,
    transport::iroh::{IrohConnector, IrohPeer, IrohServer, SecretKey},
};
use bytes::Bytes;
use tokio::time::Instant;

/// Maximum time in which the default settings detect a killed peer.
const DETECTION_LIMIT: Duration = Duration::from_secs(5);

/// The other process. Dropping the value kills the process.
struct PeerProcess(Child);

impl PeerProcess {
    fn run(arguments: &[&str]) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_peer"))
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self(child)
    }

    /// Starts a server with this key on this loopback port. With port 0, the system chooses the port.
    fn server(port: u16, key: &SecretKey) -> (Self, IrohPeer) {
        let key = hex::encode(key.to_bytes());
        let mut other = Self::run(&["serve", &port.to_string(), &key]);
        let mut ticket = String::new();
        let mut output = BufReader::new(other.0.stdout.take().unwrap());
        output.read_line(&mut ticket).unwrap();
        (other, ticket.parse().unwrap())
    }

    fn kill(&mut self) {
        // On Unix this is SIGKILL: the process runs no more code and closes nothing.
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for PeerProcess {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn every_shape_between_two_processes() {
    let (other, peer) = PeerProcess::server(0, &SecretKey::generate());
    let endpoint = endpoint().await;
    let me = endpoint.id();
    assert_ne!(peer.id(), me);
    let pool = Pool::new(IrohConnector::new(endpoint));
    let client = TalkClient::new(Channel::new(pool.channel(peer)));
    let who = soon(client.who(&Context::background())).await.unwrap();
    assert_eq!(who, format!("{me} {}", other.0.id()));
    for size in [0, 1, 70_000, 3_000_000] {
        let data = Bytes::from(vec![7; size]);
        assert_eq!(soon(client.echo(data.clone())).await.unwrap(), data);
    }
    let numbers = soon(client.numbers(1000)).await.unwrap();
    let numbers = soon(numbers.collect()).await.unwrap();
    assert_eq!(numbers, (0..1000).collect::<Vec<_>>());
    let sum = soon(client.sum(Streaming::from_iter(numbers))).await;
    assert_eq!(sum.unwrap(), 499_500);
    let (sender, lines) = Streaming::strict_channel(1);
    let mut back = soon(client.chat(lines)).await.unwrap();
    for line in ["over", "and", "out"] {
        sender.send(line.to_owned()).await.unwrap();
        assert_eq!(soon(back.next()).await.unwrap().unwrap(), line);
    }
    sender.finish();
    assert!(soon(back.next()).await.is_none());
    client.note("noted".into()).await;
    soon(async { while client.noted().await.unwrap() != "noted" {} }).await;
    assert_eq!(pool.connections(), 1);
}

#[tokio::test]
async fn a_killed_server_is_detected_and_dialled_again() {
    let key = SecretKey::generate();
    let (mut other, peer) = PeerProcess::server(0, &key);
    let port = peer.address().ip_addrs().next().unwrap().port();
    let pool = Pool::new(IrohConnector::new(endpoint().await));
    let client = TalkClient::new(Channel::new(pool.channel(peer.clone())));
    let (_sender, lines) = Streaming::strict_channel(1);
    let mut stream = soon(client.chat(lines)).await.unwrap();
    let kill = async {
        // The answer to this call proves that the earlier calls have reached the server.
        soon(client.echo(Bytes::new())).await.unwrap();
        other.kill();
        Instant::now()
    };
    let (call, item, killed) = tokio::join!(
        async { (client.hang().await.unwrap_err(), Instant::now()) },
        async { (stream.next().await.unwrap().unwrap_err(), Instant::now()) },
        kill,
    );
    for (status, noticed) in [call, item] {
        let took = noticed - killed;
        println!("a killed server was noticed after {took:?}: {status}");
        assert!(took < DETECTION_LIMIT, "{took:?}");
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }

    // Calls fail quickly until the server runs again.
    let status = soon(client.echo(Bytes::new())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(!status.was_accepted(), "{status}");
    let (_other, again) = PeerProcess::server(port, &key);
    assert_eq!(again, peer);
    let found = async {
        while client.echo(Bytes::new()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), found)
        .await
        .expect("the server is found again");
}

#[tokio::test]
async fn the_calls_of_a_killed_client_end() {
    let talker = Talker::default();
    let hanging = Arc::clone(&talker.hanging);
    let server = IrohServer::new(talker.router().allow_everyone()).spawn(endpoint().await);
    let mut other = PeerProcess::run(&["hang", &server.peer().ticket()]);
    soon(hanging.began.notified()).await;
    assert_eq!(server.server().connections(), 1);
    other.kill();
    let killed = Instant::now();
    soon(hanging.ended.notified()).await;
    let took = killed.elapsed();
    println!("a killed client was noticed after {took:?}");
    assert!(took < DETECTION_LIMIT, "{took:?}");
    soon(async {
        while server.server().connections() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}
