//! Service configs: the attempts that three members see, on both transports.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_rpc::{
    Channel,
    Code::{self, Aborted, DeadlineExceeded, Internal},
    Context, Group, Result, Status, Streaming, iroh_service,
    middleware::CallPolicy,
    serve,
    testing::simulate,
    transport::grpc::Grpc,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::settings::SECOND;

#[iroh_service(package = "p")]
pub trait Store {
    async fn get(&self, cx: &Context) -> Result<()>;
    async fn put(&self, cx: &Context, numbers: Streaming<u32>) -> Result<()>;
}

/// For each attempt: the seconds of its handler, its code, and the server's pushback.
type Script = &'static [(u32, Code, &'static str)];

struct Member(u32, Script, Arc<Mutex<Vec<u32>>>);

impl Store for Member {
    async fn get(&self, cx: &Context) -> Result<()> {
        self.2.lock().unwrap().push(self.0);
        let (seconds, code, pushback) = self.1[cx
            .metadata()
            .get("grpc-previous-rpc-attempts")
            .map_or(0, |it| it.parse().unwrap())];
        sleep(seconds * SECOND).await;
        let mut status = Status::new(code, "as scripted");
        if !pushback.is_empty() {
            status
                .metadata_mut()
                .append_raw("grpc-retry-pushback-ms".into(), pushback.into())
                .unwrap();
        }
        if code == OK { Ok(()) } else { Err(status) }
    }

    async fn put(&self, cx: &Context, mut numbers: Streaming<u32>) -> Result<()> {
        for expected in [Some(1), Some(2), None] {
            assert_eq!(numbers.next().await.transpose()?, expected);
        }
        self.get(cx).await
    }
}

const OK: Code = Code::Ok;

fn config(key: &str, policy: &Value) -> Value {
    json!({ "methodConfig": [{ "name": [{}], "timeout": "0.001s" }, { "name": [{ "service": "p.Store" }], "timeout": "20s", key: policy }] })
}

fn retrying() -> Value {
    config(
        "retryPolicy",
        &json!({ "maxAttempts": 3, "initialBackoff": "0.1s", "maxBackoff": "1s", "backoffMultiplier": 2, "retryableStatusCodes": ["ABORTED"] }),
    )
}

fn hedging() -> Value {
    config(
        "hedgingPolicy",
        &json!({ "maxAttempts": 3, "hedgingDelay": "2s", "nonFatalStatusCodes": [10] }),
    )
}

/// Checks that exactly the attempts of the script are made, each at another member.
fn check(config: &Value, is_upload: bool, script: Script, expected: (Code, u64)) {
    for seed in 0..4 {
        simulate(seed, async |sim| {
            let (seen, mut targets) = (Arc::default(), Vec::new());
            for number in 0..3 {
                let serving = serve(StoreServer::new(Member(number, script, Arc::clone(&seen))))
                    .bind("any:0")
                    .grpc(format!("m{number}:80"));
                let server = sim.host(&format!("m{number}")).run(serving.spawn()).await?;
                targets.push(if seed % 2 == 0 {
                    server.ticket()
                } else {
                    server.grpc_url().unwrap()
                });
            }
            let channel = Group::connect(targets)
                .layer(CallPolicy::from_json(&config.to_string())?)
                .await?
                .channel();
            let client = StoreClient::new(if seed < 2 {
                channel
            } else {
                Channel::new(Grpc::new(channel.into_tonic()))
            });
            sleep(Duration::from_secs(1)).await;
            let began = Instant::now();
            let result = if is_upload {
                client
                    .put(&Context::background(), Streaming::from_iter([1, 2]))
                    .await
            } else {
                client.get(&Context::background()).await
            };
            assert_eq!(
                (
                    result.map_or_else(|it| it.code(), |()| OK),
                    (began.elapsed() + SECOND / 10).as_secs()
                ),
                expected,
                "{script:?}"
            );
            sleep(10 * SECOND).await;
            let seen = seen.lock().unwrap();
            assert_eq!(
                [seen.len(), BTreeSet::from_iter(&*seen).len()],
                [script.len(); 2],
                "{script:?}"
            );
            Ok(())
        });
    }
}

#[test]
fn retries_follow_the_codes_the_pushback_and_the_timeout() {
    for is_upload in [false, true] {
        let check = |script, expected| check(&retrying(), is_upload, script, expected);
        check(&[(1, Aborted, ""), (1, OK, "")], (OK, 2));
        check(&[(1, Aborted, ""); 3], (Aborted, 3));
        check(&[(1, Internal, "")], (Internal, 1));
        check(&[(1, Aborted, "-1")], (Aborted, 1));
        check(&[(1, Aborted, "5000"), (1, OK, "")], (OK, 7));
        check(&[(15, Aborted, ""), (15, OK, "")], (DeadlineExceeded, 20));
    }
}

#[test]
fn the_first_answer_of_hedged_attempts_wins() {
    check(&hedging(), true, &[(9, OK, ""), (1, OK, "")], (OK, 3));
    let check = |script, expected| check(&hedging(), false, script, expected);
    check(&[(1, OK, "")], (OK, 1));
    check(&[(9, OK, ""), (1, OK, "")], (OK, 3));
    check(&[(9, OK, ""); 3], (OK, 9));
    check(&[(9, OK, ""), (1, Internal, "")], (Internal, 3));
    check(&[(9, OK, ""), (1, Aborted, ""), (1, OK, "")], (OK, 4));
    check(&[(9, OK, ""), (1, Aborted, "-1")], (OK, 9));
    check(&[(9, OK, ""), (1, Aborted, "3000"), (1, OK, "")], (OK, 7));
    check(&[(1, Aborted, ""); 3], (Aborted, 3));
}

#[test]
fn the_budget_ends_the_attempts() {
    for mut config in [retrying(), hedging()] {
        config["retryThrottling"] = json!({ "maxTokens": 4, "tokenRatio": 0.1 });
        check(&config, false, &[(1, Aborted, ""); 2], (Aborted, 2));
    }
}

#[test]
fn an_invalid_config_names_its_field() {
    for (path, value) in [
        ("timeout", json!("5ms")),
        ("timeout", json!("-1s")),
        ("name", json!("p.Store")),
        ("name[0]", json!({})),
        ("name[0]", json!({ "servce": "p" })),
        ("name[0].service", json!("p/Get")),
        ("retryPolicy.maxAttempts", json!(1)),
        ("retryPolicy.maxBackoff", Value::Null),
        ("retryPolicy.retryableStatusCodes", json!([])),
        ("retryPolicy.retryableStatusCodes[0]", json!("GONE")),
    ] {
        let (path, mut config) = (format!("methodConfig[1].{path}"), retrying());
        *config
            .pointer_mut(&format!("/{path}").replace(['[', '.'], "/").replace(']', ""))
            .unwrap() = value;
        let status = CallPolicy::from_json(&config.to_string()).unwrap_err();
        assert!(status.message().contains(&format!(" {path}: ")), "{status}");
    }
    // Each name gets a copy of the codes, so repeated codes must not be kept.
    let with_codes = |count| {
        let mut config = retrying();
        config["methodConfig"][1]["retryPolicy"]["retryableStatusCodes"] = json!(vec![14; count]);
        CallPolicy::from_json(&config.to_string()).unwrap()
    };
    assert_eq!(with_codes(1000), with_codes(1));
    let repeated = CallPolicy::from_json(r#"{"methodConfig": [{"name": [{}], "name": []}]}"#);
    assert!(repeated.unwrap_err().message().contains("twice"));
    let policy = CallPolicy::from_json(&format!(
        "\u{feff}{}",
        config("maxRequestMessageBytes", &json!(1))
    ));
    assert_eq!(
        policy.unwrap().unsupported(),
        ["methodConfig[1].maxRequestMessageBytes"]
    );
}
