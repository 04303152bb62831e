//! Plain JSON for serde types, and for the state of a server.

use blixard_rpc::{
    Result, Router, Streaming, iroh_service, middleware::Measure, observe::Metrics, serve,
    transport::grpc::GrpcServer,
};
use http::Version;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::transport::web::client::{fetch, get, request};

#[derive(Serialize, Deserialize)]
struct Job {
    name: String,
    size: u64,
}

#[iroh_service(serde)]
trait Jobs {
    #[rpc(no_side_effects)]
    async fn echo(&self, job: Job) -> Result<Job> {
        Ok(job)
    }
    async fn submit(&self, mut jobs: Streaming<Job>) -> Result<()> {
        while jobs.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

impl Jobs for () {}

#[tokio::test]
async fn curl_gets_plain_json_and_generated_clients_get_the_canonical_form() {
    let server = serve(JobsServer::new(())).grpc_with("127.0.0.1:0", |router| {
        GrpcServer::new(router).connect_protocol()
    });
    let address = server.spawn().await.unwrap().grpc_addr().unwrap();
    let post = async |headers: &[_], body: &str| {
        let headers = [headers, &[("content-type", "application/json")]].concat();
        fetch(
            address,
            Version::HTTP_11,
            request("POST /Jobs/Echo", &headers, body),
        )
        .await
    };
    let (plain, canonical) = (
        r#"{"name":"a","size":1}"#,
        r#"{"cbor":"omRuYW1lYWFkc2l6ZQE="}"#,
    );
    for (headers, query, value) in [
        (&[][..], "", plain),
        (
            &[("connect-protocol-version", "1")],
            "&connect=v1",
            canonical,
        ),
    ] {
        let message = format!(r#"{{"job":{value}}}"#);
        let posted = post(headers, &message).await;
        assert!(posted.0 == 200 && posted.1.contains(value), "{posted:?}");
        let encoded = String::from_iter(url::form_urlencoded::byte_serialize(message.as_bytes()));
        assert_eq!(
            get(
                address,
                &format!("/Jobs/Echo?encoding=json&message={encoded}{query}")
            )
            .await,
            posted
        );
    }
    let (status, text) = post(&[], r#"{"job": {"name": "a"}}"#).await;
    assert!(status == 400 && text.contains("size"), "{text}");

    let item = r#"{"value": {"name": "a"}}"#;
    let framed = format!("\0\0\0\0{}{item}", char::from(item.len() as u8));
    let headers = [("content-type", "application/connect+json")];
    let streamed = request("POST /Jobs/Submit", &headers, &framed);
    let (_, text) = fetch(address, Version::HTTP_11, streamed).await;
    assert!(
        text.contains("invalid_argument") && text.contains("size"),
        "{text}"
    );
}

#[tokio::test]
async fn peers_and_statistics_are_serialized() {
    let metrics = Metrics::new();
    let router = Router::new()
        .add(JobsServer::new(()))
        .layer(Measure::server(&metrics));
    let server = serve(router).bind("127.0.0.1:0").spawn().await.unwrap();
    let key = blixard_rpc::transport::iroh::SecretKey::generate();
    let jobs = JobsClient::connect(server.ticket())
        .key(key.clone())
        .await
        .unwrap();
    jobs.echo(Job {
        name: "a".into(),
        size: 1,
    })
    .await
    .unwrap();

    let shown =
        json!({ "peers": server.peers(), "calls": metrics, "state": jobs.channel().state() });
    let (peer, calls) = (&shown["peers"][0], &shown["calls"][0]);
    assert_eq!(
        [&peer["peer"], &peer["state"]],
        [&json!(key.public().to_string()), &json!("ready")]
    );
    assert_eq!(
        [&calls["method"], &calls["calls"]],
        [&json!("Echo"), &json!({ "OK": 1 })]
    );
    assert!(shown["state"].as_str().unwrap().starts_with("connected"));
}
