//! An imported client calls etcd, and etcdctl calls an imported server.

use std::{collections::HashMap, net::TcpListener, process::Stdio, sync::Mutex, time::Duration};

use blixard_rpc::{CallOptions, Result, Router, Streaming, connect, serve};
use tokio::process::Command;

use crate::{etcdserverpb::*, google::pubsub::v1 as pubsub, mvccpb::KeyValue};

fn program(name: &str) -> Command {
    let mut command = Command::new(format!("{}/usr/bin/{name}", env!("PACKAGES")));
    command.kill_on_drop(true);
    command
}

#[tokio::test]
async fn the_client_writes_reads_and_watches_etcd() -> Result<()> {
    let ports = [
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    ];
    let [url, peer] = ports.map(|it| format!("http://{}", it.local_addr().unwrap()));
    let data = std::env::temp_dir().join(format!("blixard-etcd-{}", std::process::id()));
    let mut etcd = program("etcd")
        .args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
            "--listen-peer-urls",
            &peer,
            "--data-dir",
        ])
        .arg(&data)
        .stderr(Stdio::null())
        .spawn()?;
    let channel = connect(&url).lazy().await?;
    let patient = CallOptions::new()
        .wait_for_server()
        .deadline(Duration::from_secs(30));
    let (kv, key) = (KvClient::new(channel.clone()).with(&patient), || {
        b"tea".to_vec()
    });
    kv.put(PutRequest {
        key: key(),
        value: "green".into(),
        ..Default::default()
    })
    .await?;
    let found = kv
        .range(RangeRequest {
            key: key(),
            ..Default::default()
        })
        .await?;
    assert_eq!(found.kvs[0].value, b"green");

    let create = WatchCreateRequest {
        key: key(),
        start_revision: 1,
        ..Default::default()
    };
    let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
    let requests = Streaming::from_iter([WatchRequest { request_union }]);
    let mut watched = WatchClient::new(channel)
        .with(patient)
        .watch(requests)
        .await?;
    assert!(watched.next().await.unwrap()?.created);
    assert_eq!(
        watched.next().await.unwrap()?.events[0].kv.as_ref(),
        found.kvs.first()
    );
    etcd.kill().await?;
    Ok(std::fs::remove_dir_all(data)?)
}

#[derive(Default)]
struct Small(Mutex<HashMap<Vec<u8>, Vec<u8>>>);

impl Kv for Small {
    async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        self.0.lock().unwrap().insert(request.key, request.value);
        Ok(PutResponse::default())
    }

    async fn range(&self, RangeRequest { key, .. }: RangeRequest) -> Result<RangeResponse> {
        let value = self.0.lock().unwrap().get(&key).cloned();
        let kvs = Vec::from_iter(value.map(|value| KeyValue {
            key,
            value,
            ..Default::default()
        }));
        Ok(RangeResponse {
            kvs,
            ..Default::default()
        })
    }
}

impl pubsub::Subscriber for Small {}

#[tokio::test]
async fn etcdctl_writes_and_reads_the_server() -> Result<()> {
    let router = Router::from(KvServer::new(Small::default()))
        .add(pubsub::SubscriberServer::new(Small::default()));
    let server = serve(router.reflection().unwrap())
        .grpc("127.0.0.1:0")
        .spawn()
        .await?;
    for (line, expected) in [
        ("put tea green", "OK\n"),
        ("get tea", "tea\ngreen\n"),
        ("del tea", "does not implement DeleteRange"),
    ] {
        let output = program("etcdctl")
            .args(["--endpoints", &server.ticket()])
            .args(line.split(' '))
            .output()
            .await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{line}: {text}");
    }
    Ok(())
}
