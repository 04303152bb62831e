//! A client that protoc generates for Python uses the forms of Rust types, a serde type, and arguments beside a stream.

use std::{collections::BTreeMap, fs, num::NonZeroU8, ops::Range, sync::Arc};

use blixard_harness::folder::Folder;
use blixard_rpc::{Result, Streaming, iroh_service, message, serve};
use serde::{Deserialize, Serialize};

use super::program::{Program, python};

#[message]
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Low = 1,
}

#[message]
#[derive(Debug)]
enum Policy<T> {
    Only(Box<[T]>),
    Between(T, T),
}

#[message]
#[derive(Debug)]
struct Forms {
    pair: (Arc<str>, NonZeroU8),
    policies: Vec<Policy<u32>>,
    options: Vec<Option<u8>>,
    maps: BTreeMap<Level, BTreeMap<String, bool>>,
    outcome: Result<u128, String>,
    range: Range<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Job {
    id: i128,
    weight: f32,
    owner: Option<Option<String>>,
    key: [u8; 2],
}

#[iroh_service(package = "everyday", serde)]
trait Echo {
    async fn show(&self, forms: Forms) -> Result<(String, Forms)> {
        Ok((format!("{forms:?}"), forms))
    }
    async fn disown(&self, job: Job) -> Result<Job> {
        Ok(Job {
            owner: Some(None),
            ..job
        })
    }
    async fn upload(&self, name: &str, chunks: Streaming<Vec<u8>>) -> Result<String> {
        Ok(format!("{name} {:?}", chunks.collect().await?))
    }
}

impl Echo for () {}

#[tokio::test]
async fn a_python_client_needs_only_the_proto_file() {
    let Some(mut client) = python("everyday.py") else {
        return;
    };
    let folder = Folder::new("everyday");
    fs::write(
        folder.path().join("echo.proto"),
        EchoService::descriptor().proto().unwrap(),
    )
    .unwrap();
    let server = serve(EchoServer::new(()))
        .without_iroh()
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    client
        .arg(server.grpc_addr().unwrap().to_string())
        .arg(folder.path());
    Program::run_client(client, &["forms", "cbor", "upload"]).await;
}
