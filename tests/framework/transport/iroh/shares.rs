//! The limits of a server on iroh are shared: ten times as many callers as a limit allows do not keep nodes and operators from being
//! served.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use blixard_rpc::Terminal as _;
use std::{
    collections::BTreeMap,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use blixard_harness::net::{endpoint, endpoint_of, soon};
use blixard_rpc::{
    Code, Dispatch, Result, Router, Streaming,
    call::{Amount, Body, BodyStream, Part, Request},
    iroh_service,
    transport::iroh::{
        AcceptConfig, IrohConnection, IrohConnector, IrohServer, SecretKey, ServerHandle,
    },
};
use blixard_services::auth::{Access, Peers, Policy, Role};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::task::JoinSet;

#[iroh_service(package = "shares.v1")]
trait Desk {
    /// Returns the text.
    async fn ask(&self, text: String) -> Result<String>;
    /// Never responds.
    async fn wait(&self, text: String) -> Result<String>;
    /// Returns the length of the content.
    async fn upload(&self, content: Bytes) -> Result<u64>;
    /// Returns items of 1 MiB.
    async fn download(&self, items: u32) -> Result<Streaming<Bytes>>;
    /// Only an admin may call this method.
    #[rpc(priority = "critical")]
    async fn stop(&self) -> Result<()> {
        Ok(())
    }
    #[rpc(priority = "critical")]
    async fn ping(&self) -> Result<()> {
        Ok(())
    }
}

struct Quiet;

impl Desk for Quiet {
    async fn ask(&self, text: String) -> Result<String> {
        Ok(text)
    }
    async fn wait(&self, _: String) -> Result<String> {
        std::future::pending().await
    }
    async fn upload(&self, content: Bytes) -> Result<u64> {
        Ok(content.len() as u64)
    }
    async fn download(&self, items: u32) -> Result<Streaming<Bytes>> {
        let item = Bytes::from(vec![7; ITEM_BYTES]);
        Ok(Streaming::from_iter((0..items).map(move |_| item.clone())))
    }
}

const ITEM_BYTES: usize = 1 << 20;
const MAX_CONNECTIONS: usize = 8;
const MAX_CALLS: usize = 16;
const VIEWERS: usize = 10 * MAX_CONNECTIONS;

/// A server with small limits, and the keys of its callers.
struct Fixture {
    server: ServerHandle,
    access: Access,
    viewers: Vec<SecretKey>,
    others: BTreeMap<&'static str, SecretKey>,
}

impl Fixture {
    async fn new(viewers: usize, max_connections: usize, max_calls: usize) -> Self {
        let viewers: Vec<_> = (0..viewers).map(|_| SecretKey::generate()).collect();
        let others = BTreeMap::from(["operator", "node"].map(|name| (name, SecretKey::generate())));
        let method = |name: &str| format!("/shares.v1.Desk/{name}");
        let policy = ["Ask", "Wait", "Upload", "Download", "Ping"]
            .into_iter()
            .fold(Policy::new(), |policy, name| {
                policy.needs(method(name), Role::Viewer)
            });
        let access = Access::new(peers(&viewers, &others), policy);
        let router = Router::new()
            .add(DeskServer::new(Quiet))
            .layer(access.clone());
        let config = AcceptConfig {
            max_connections,
            max_connections_per_peer: 4,
            ..AcceptConfig::default()
        };
        let unlimited = IrohServer::with_config(router.allow_everyone(), config);
        // The setters also apply to a server that has clones.
        let server = unlimited
            .clone()
            .max_calls(max_calls)
            .max_inbound_bytes(2 * ITEM_BYTES)
            .max_unread_bytes(2 * ITEM_BYTES);
        drop(unlimited);
        Self {
            server: server.spawn(endpoint().await),
            access,
            viewers,
            others,
        }
    }

    async fn dial(&self, key: &SecretKey) -> Result<IrohConnection> {
        let connector = IrohConnector::new(endpoint_of(key.clone()).await);
        soon(connector.dial(self.server.peer())).await
    }

    /// Checks that an operator and a node are served on new connections.
    async fn serves_operators_and_nodes(&self) {
        for (name, key) in &self.others {
            let client = DeskClient::new(self.dial(key).await.unwrap());
            for _ in 0..20 {
                let answer = soon(client.ask((*name).into())).await;
                assert_eq!(answer.unwrap(), *name);
            }
            let sent = soon(client.upload(vec![7; ITEM_BYTES].into())).await;
            assert_eq!(sent.unwrap(), ITEM_BYTES as u64, "{name}");
            let mut items = soon(client.download(2)).await.unwrap();
            while let Some(item) = soon(items.next()).await {
                assert_eq!(item.unwrap().len(), ITEM_BYTES, "{name}");
            }
        }
    }
}

fn peers(viewers: &[SecretKey], others: &BTreeMap<&'static str, SecretKey>) -> Peers {
    let entry = |name: &str, role: &str, key: &SecretKey| {
        format!(
            "[peers.{name}]\nkey = '{}'\nroles = ['{role}']\n",
            key.public()
        )
    };
    let viewers = viewers.iter().enumerate();
    let viewers = viewers.map(|(number, key)| entry(&format!("viewer-{number}"), "viewer", key));
    let others = others.iter().map(|(role, key)| entry(role, role, key));
    Peers::parse(&viewers.chain(others).collect::<String>(), "peers.toml").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_and_strangers_leave_places_to_operators_and_nodes() {
    let it = Fixture::new(VIEWERS, MAX_CONNECTIONS, 1000).await;
    let strangers: Vec<_> = (0..20).map(|_| SecretKey::generate()).collect();
    let dialled = it.viewers.iter().chain(&strangers).map(|key| async {
        let connection = it.dial(key).await.ok()?;
        let client = DeskClient::new(connection.clone());
        let answer = client.ask("hello".into()).await;
        Some((connection, answer))
    });
    let mut dialled = join_all(dialled).await;
    it.serves_operators_and_nodes().await;

    let strangers = dialled.split_off(VIEWERS);
    let served = dialled.iter().flatten().filter(|(_, it)| it.is_ok());
    assert!((1..=MAX_CONNECTIONS).contains(&served.count()));
    for (connection, answer) in strangers.into_iter().flatten() {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        let link = connection.link().connection().clone();
        soon(link.closed()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_loses_its_role_loses_its_connection() {
    let it = Fixture::new(1, MAX_CONNECTIONS, 1000).await;
    let connection = it.dial(&it.viewers[0]).await.unwrap();
    let client = DeskClient::new(connection.clone());
    soon(client.ask("hello".into())).await.unwrap();
    it.access.replace(peers(&[], &it.others));
    let closed = connection.link().connection().closed();
    let closed = tokio::time::timeout(Duration::from_secs(20), closed).await;
    assert!(
        closed
            .unwrap()
            .to_string()
            .contains("does not know the key")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_wait_leave_room_for_operators_and_nodes() {
    let it = Fixture::new(10, 1000, MAX_CALLS).await;
    let mut connections = Vec::new();
    for key in &it.viewers {
        connections.push(it.dial(key).await.unwrap());
    }
    let mut calls = JoinSet::new();
    for connection in connections {
        for _ in 0..MAX_CALLS {
            let client = DeskClient::new(connection.clone());
            calls.spawn(async move { client.wait("hello".into()).await });
        }
    }
    // The calls that do not fit are refused. The others wait. Some more than the limit can be admitted at the same instant.
    refused(&mut calls, 9 * MAX_CALLS - 8, "`IrohServer::max_calls`").await;
    it.serves_operators_and_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_callers_that_may_call_a_critical_method_get_its_reserve() {
    let fixture = Fixture::new(1, 1000, 2).await;
    let client = DeskClient::new(fixture.dial(&fixture.viewers[0]).await.unwrap());
    let mut calls = JoinSet::new();
    for client in [client.clone(), client.clone()] {
        calls.spawn(async move { client.wait("hello".into()).await });
    }
    refused(&mut calls, 1, "`IrohServer::max_calls`").await;
    soon(client.ping()).await.unwrap();
    let status = soon(client.stop()).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_of_a_former_operator_drains() {
    let fixture = Fixture::new(0, MAX_CONNECTIONS, 1000).await;
    let key = fixture.others["operator"].clone();
    let connection = fixture.dial(&key).await.unwrap();
    let client = DeskClient::new(connection.clone());
    let mut items = soon(client.download(1)).await.unwrap();
    fixture
        .access
        .replace(peers(std::slice::from_ref(&key), &BTreeMap::new()));
    soon(async {
        while client.ask("hello".into()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    // The call in flight completes, and a new connection has the limits of a viewer.
    soon(items.next()).await.unwrap().unwrap();
    assert!(soon(items.next()).await.is_none());
    soon(connection.link().connection().closed()).await;
    let client = DeskClient::new(fixture.dial(&key).await.unwrap());
    soon(client.ask("hello".into())).await.unwrap();
}

/// Waits until this number of calls was refused because of a limit.
async fn refused<T: 'static>(calls: &mut JoinSet<Result<T>>, count: usize, limit: &str) {
    for _ in 0..count {
        let Err(status) = soon(calls.join_next()).await.unwrap().unwrap() else {
            panic!("the call was answered");
        };
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        assert!(status.message().contains(limit), "{status}");
    }
}

/// A message without the end of the requests.
struct Unfinished(Option<Bytes>);

impl BodyStream for Unfinished {
    fn poll_part(mut self: Pin<&mut Self>, _: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        self.0
            .take()
            .map_or(Poll::Pending, |it| Poll::Ready(Some(Ok(it))))
            .map(Part::of)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_uploads_leave_memory_to_operators_and_nodes() {
    let it = Fixture::new(10, 1000, 1000).await;
    let method = DeskService::descriptor().method("Upload").unwrap();
    let mut uploads = JoinSet::new();
    for key in &it.viewers {
        let connection = it.dial(key).await.unwrap();
        for _ in 0..2 {
            let connection = connection.clone();
            uploads.spawn(async move {
                let body = Body::stream(Unfinished(Some(vec![7; ITEM_BYTES].into())));
                let codec = connection.codec(DeskService::descriptor());
                connection.dispatch(Request::new(method, codec, body)).await
            });
        }
    }
    // The limit has room for two messages.
    refused(&mut uploads, 18, "`IrohServer::max_inbound_bytes`").await;
    it.serves_operators_and_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_leave_memory_to_operators_and_nodes() {
    let it = Fixture::new(10, 1000, 1000).await;
    let opened = it.viewers.iter().map(async |key| {
        let client = DeskClient::new(it.dial(key).await.unwrap());
        join_all([client.download(4), client.download(4)]).await
    });
    let unread = join_all(opened).await.into_iter().flatten();
    it.serves_operators_and_nodes().await;
    // Responses make way after five seconds, which the server checks every five seconds.
    tokio::time::sleep(Duration::from_secs(11)).await;
    it.serves_operators_and_nodes().await;
    let read = join_all(unread.map(|items| items.unwrap().collect()));
    let read = tokio::time::timeout(Duration::from_secs(120), read)
        .await
        .unwrap();
    let read = Vec::from_iter(
        read.into_iter()
            .map(|it| it.map(|items| items.len()).map_err(|it| it.code())),
    );
    let (complete, discarded) = (Ok(4), Err(Code::ResourceExhausted));
    assert!(
        read.contains(&complete) && read.contains(&discarded),
        "{read:?}"
    );
    assert!(
        read.iter().all(|it| [complete, discarded].contains(it)),
        "{read:?}"
    );
}
