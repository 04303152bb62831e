//! `list`, `describe`, `call`, `health` and `bench`.

use blixard_harness::secrets::Secrets;
use blixard_rpc::{
    Status,
    call::Request,
    middleware::{Next, from_fn},
    serve,
    status::Detail,
    transport::grpc::{GrpcServer, ServerTls},
};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt as _, net::UnixListener};

use crate::{program::Schema, user::User};

#[tokio::test]
async fn all_shapes_work_with_all_kinds_of_targets() {
    let (mut user, secrets) = (User::with_server().await, Secrets::new());
    let server = || GrpcServer::new(user.router().reflection().unwrap());
    let _unix = server().spawn(UnixListener::bind(user.path("socket")).unwrap());
    let tls = ServerTls::mutual(
        secrets.server.certificate(),
        secrets.server.key(),
        secrets.authority(),
    )
    .unwrap();
    let address = server()
        .tls(tls)
        .bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    user.set("TLS", format!("https://{address} --servername localhost --cacert ca.pem --cert client.pem --cert-key client.key"));
    user.write("ca.pem", secrets.authority());
    user.write("client.pem", secrets.client.certificate());
    user.write("client.key", secrets.client.key());
    user.write("count.json", "{\n  \"from\": 1\n}\n");
    for (name, advice) in [
        ("localhost", "with --cert and --cert-key"),
        ("other.test", "with --servername"),
    ] {
        let command = format!("blixard list https://{address} --cacert ca.pem --servername {name}");
        user.fails(&command, 3, advice).await;
    }
    user.ok("blixard target add saved $TLS").await;
    for target in [
        "$TICKET",
        "$URL",
        "-plaintext ${URL#http://}",
        "unix:socket",
        "$TLS",
        "saved",
    ] {
        let greeting = user.json(&format!(r#"blixard call -d '{{"name": "Ada"}}' -max-time 30 {target} foreign.v1.Probe/Greet"#)).await;
        assert_eq!(
            (&greeting["text"], &greeting["within"]),
            (&json!("Hello, Ada!"), &json!("1.500s"))
        );
        assert_eq!(
            user.ok(&format!(
                "blixard call {target} Probe.Count @count.json --emit-defaults"
            ))
            .await,
            "{\"value\":1}\n{\"value\":0}"
        );
        assert_eq!(
            user.ok(&format!(
                r#"printf '{{"value": %s}}\n' 1 2 3 | blixard call {target} sum"#
            ))
            .await,
            r#"{"value":"6"}"#
        );

        // Each response is printed before the next request exists.
        let mut talk = user.spawn(&format!("blixard call {target} Probe/Talk"));
        let mut input = talk.child.stdin.take().unwrap();
        for line in [
            r#"{"value":"größer"}"#,
            r#"{"value":"\u001b[2J\u007f\u009b\u202e"}"#,
        ] {
            input
                .write_all(format!("{line}\n").as_bytes())
                .await
                .unwrap();
            assert_eq!(talk.line().await, line);
        }
        drop(input);
        assert_eq!(talk.end().await, Some(0));
    }
}

#[tokio::test]
async fn the_schema_is_the_same_from_reflection_and_from_files() {
    let (mut user, schema) = (User::with_server().await, Schema::write("cli-files"));
    user.set(
        "PROTO",
        schema.folder().join("foreign/v1/foreign.proto").display(),
    );
    let (listed, described) = (
        user.ok("blixard list $TICKET Probe").await,
        user.ok("blixard describe $TICKET Probe/Greet").await,
    );
    assert_eq!(listed.lines().count(), 11, "{listed}");
    for part in [
        "// Returns a greeting.",
        "rpc Greet(",
        "map<string, uint32> counts = 4;",
        "MOOD_KIND = 1;",
    ] {
        assert!(described.contains(part), "{described}");
    }
    assert_eq!(
        user.json("blixard list $URL").await[1]["service"],
        "grpc.health.v1.Health"
    );
    assert_eq!(
        user.json("blixard describe $URL Mood").await[0]["kind"],
        "enum"
    );
    assert_eq!(
        user.json("blixard call $URL Greet --template").await,
        json!({ "name": "", "mood": "MOOD_UNSPECIFIED", "seal": "" })
    );
    user.ok("blixard describe $TICKET Probe --save set.bin")
        .await;

    user.serve(serve(user.router()).without_reflection()).await;
    user.fails(
        "blixard list $TICKET",
        1,
        "no reflection; pass its schema with --proto",
    )
    .await;
    for files in ["--proto $PROTO", "--descriptors set.bin"] {
        assert_eq!(user.ok(&format!("blixard list {files}")).await, listed);
        assert_eq!(
            user.ok(&format!("blixard list $TICKET Probe {files}"))
                .await,
            listed
        );
        assert_eq!(
            user.ok(&format!("blixard describe {files} Probe/Greet"))
                .await,
            described
        );
        user.ok(&format!(
            "blixard call $TICKET Greet {files} --template | blixard call $TICKET Greet {files}"
        ))
        .await;
    }
}

#[tokio::test]
async fn metadata_deadlines_and_details_are_shown() {
    let mut user = User::with_server().await;
    for target in ["$TICKET", "$URL"] {
        let (_, seen, metadata) = user
            .run(&format!(
                "blixard call {target} See -v -H 'X-Text: a:b' -H x-blob-bin:AP8= --max-time 1m"
            ))
            .await;
        let seen: Value = seen.parse().unwrap();
        assert!(
            seen["texts"]["x-text"] == "a:b"
                && seen["blobs"]["x-blob-bin"] == "AP8="
                && seen["left"].is_string(),
            "{seen}"
        );
        assert!(
            metadata.contains("header x-text: a:b\n")
                && metadata.contains("trailer x-blob-too-bin: AP8=\n"),
            "{metadata}"
        );
        let (code, _, error) = user
            .run(&format!(
                r#"blixard call {target} Open '{{"keys": 1}}' --json"#
            ))
            .await;
        let error = &error.parse::<Value>().unwrap()["error"];
        assert!(
            code == 1
                && error["code"] == "FAILED_PRECONDITION"
                && error["details"][0]["locked"]["missing"] == 2,
            "{error}"
        );
    }
    let busy = from_fn(async |request: Request, next: Next| {
        let detail = |name| Detail {
            type_url: format!("type.googleapis.com/{name}"),
            value: vec![10, 2, 8, 3].into(),
        };
        if request.method.path().starts_with("/foreign") {
            return Err(Status::aborted("busy")
                .with_detail(detail("google.rpc.RetryInfo"))
                .with_detail(detail("no.Such")));
        }
        next.run(request).await
    });
    user.serve(serve(user.router().layer(busy))).await;
    let (_, _, error) = user.run("blixard call $TICKET Greet").await;
    assert!(
        error.contains(r#""retryDelay":"3s""#) && error.contains(r#""@base64":"CgIIAw==""#),
        "{error}"
    );
}

#[tokio::test]
async fn invalid_input_gives_one_line() {
    let user = User::with_server().await;
    user.write("binary", b"\x7fELF\x02\x01\x00\xff");
    user.write("empty", "");
    user.write("large", json!({ "name": "a".repeat(11 << 20) }).to_string());
    user.write("broken.proto", "syntax = \"proto3\";\nmessage {");
    #[rustfmt::skip]
    let cases = [
        (r#"call $TICKET Greet '{"mood": "KIND"}'"#, 2, "field `mood`: unrecognized enum value 'KIND' (the nearest is 'MOOD_KIND'); expected one of MOOD_UNSPECIFIED, MOOD_KIND"),
        (r#"call $TICKET Sum '{"value": 1} {"value": "x"}'"#, 2, "request 2: field `value`"),
        ("call $URL Greet '{name: Ada}'", 2, "not valid JSON"),
        ("call $URL Greet '{} {}'", 2, "takes one request"),
        ("call $URL Probe/Gret", 2, "did you mean foreign.v1.Probe/Greet?"),
        ("call $URL foreign.v2.Probe/Greet", 2, "did you mean foreign.v1.Probe?"),
        ("describe $URL Greting", 2, "did you mean foreign.v1.Greeting?"),
        ("call $URL Greet @binary", 2, "it is binary"),
        ("call $URL Sum < /dev/zero", 2, "it is binary"),
        ("call $URL Greet @empty", 2, "write {}"),
        ("call $URL Greet empty", 2, "write @empty"),
        ("call $URL Greet @missing", 2, "missing: No such file"),
        ("call $URL Greet @large", 2, "over the limit of 10485760 bytes"),
        ("call $URL Greet -H token", 2, "'name: value'"),
        ("list --proto binary", 2, "--descriptors"),
        ("list --proto broken.proto", 2, "broken.proto:2:"),
        ("list --descriptors broken.proto", 2, "--proto"),
        ("list ${TICKET%?????}", 2, "copy the whole line"),
        ("list ${URL#http://}", 2, "has no scheme"),
        ("list $URL --cacert binary", 2, "need an https:// address"),
        ("list $TICKET --key-file binary", 2, "holds no key"),
        ("list $TICKET --key-file missing", 2, "blixard key new missing"),
        ("list unix:missing", 3, "is the path right?"),
        ("proxy $TICKET --listen ${URL#http://}", 2, "is in use"),
        ("proxy $URL --listen ${URL#http://}", 2, "to itself"),
        ("expose $URL --allow-everyone --bind $(blixard ticket show $TICKET | awk '/address/ { print $2 }')", 2, "is in use"),
        ("expose $TICKET", 2, "blixard proxy"),
        ("expose $URL --bind 127.0.0.1:0", 2, "pass --allow with"),
        ("proxy $TICKET --listen 0.0.0.0:0 --all-users", 2, "--allow-everyone"),
        ("list $(blixard ticket show $TICKET | awk '/^key/ { print $2 }')", 2, "--internet"),
        ("list $(blixard ticket new $TICKET --relay ${URL/http/https}) --relay-token-file <(echo token)", 2, "--relay-token-for"),
        (r#"call $TICKET Fail '{"code": 5, "message": "a\n\u001b[2J"}'"#, 1, r"NOT_FOUND: a\n\u{1b}[2J"),
        ("call $URL Hang --max-time 2", 1, "DEADLINE_EXCEEDED"),
    ];
    for (line, exit, part) in cases {
        user.fails(&format!("blixard {line}"), exit, part).await;
    }
}

#[tokio::test]
async fn a_call_ends_with_its_reader_its_deadline_or_a_signal() {
    let user = User::with_server().await;
    let endless = r#"blixard call $TICKET Count '{"from": 4000000000}'"#;
    assert_eq!(
        user.run(&format!("{endless} | head -1")).await,
        (0, r#"{"value":4000000000}"#.into(), String::new())
    );
    user.fails(
        &format!("{endless} > /dev/full"),
        1,
        "cannot write the output",
    )
    .await;
    // The output is never read.
    assert_eq!(
        user.spawn(&format!("{endless} --max-time 3")).end().await,
        Some(1)
    );
    // The input stays open.
    assert_eq!(
        user.spawn("blixard call $URL Talk --max-time 2")
            .end()
            .await,
        Some(1)
    );
    let mut drip = user.spawn("blixard call $TICKET Drip {}");
    drip.line().await;
    assert_eq!(drip.signal(Signal::INT).await, Some(130));
    user.ok("blixard call $TICKET Cancelled").await;
}

#[tokio::test]
async fn health_is_a_probe() {
    let user = User::with_server().await;
    assert_eq!(user.ok("blixard health $URL").await, "SERVING");
    user.fails("blixard health $TICKET no.Such", 1, "NOT_FOUND")
        .await;
    let mut watch = user.spawn("blixard health $TICKET foreign.v1.Probe --watch");
    assert_eq!(watch.line().await, "SERVING");
    user.reporter.set_not_serving("foreign.v1.Probe");
    assert_eq!(watch.line().await, "NOT_SERVING");
    assert_eq!(
        user.run("blixard health $TICKET foreign.v1.Probe").await,
        (1, "NOT_SERVING".into(), String::new())
    );
}

#[tokio::test]
async fn bench_counts_calls_and_errors() {
    let user = User::with_server().await;
    for method in ["Greet", "Count", "Sum", "Talk"] {
        let report = user
            .json(&format!("blixard bench $TICKET {method} -n 100 -c 8"))
            .await;
        let counted: u64 = report["histogram"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["calls"].as_u64().unwrap())
            .sum();
        assert!(
            report["calls"] == 100 && counted == 100 && report["latency_ms"]["p99.9"].is_f64(),
            "{report}"
        );
    }
    let report = user.json("blixard bench $URL Greet -n 20 --rate 40").await;
    assert!(report["seconds"].as_f64() >= Some(0.5), "{report}");
    let report = user.json("blixard bench $URL Greet --duration 0.3").await;
    assert!(
        report["seconds"].as_f64() >= Some(0.3) && report["calls"].as_u64() > Some(0),
        "{report}"
    );
    let (code, report, _) = user
        .run(r#"blixard bench $URL Fail -d '{"code": 5} {"code": 5} {"code": 10}' -n 30 --json"#)
        .await;
    let errors = &report.parse::<Value>().unwrap()["errors"];
    assert!(
        code == 1 && errors["NOT_FOUND"]["calls"] == 20 && errors["ABORTED"]["calls"] == 10,
        "{report}"
    );
}

#[tokio::test]
async fn unusual_schemas_and_values_lose_nothing() {
    // The schema below reads another message as an `Any`.
    let mut user = User::new();
    user.serve(serve(user.router().tolerate_schema_conflicts()))
        .await;
    let source = "syntax = 'proto2'; package foreign.v1; import 'google/protobuf/any.proto'; service Probe { rpc Greet(Who) returns (Odd); }
                  message Who { optional string name = 1; }
                  message Odd { optional string text = 1; optional google.protobuf.Any sign = 5; }";
    user.write("odd.proto", source);
    user.fails(
        "blixard describe --proto odd.proto Probe --save odd.proto",
        2,
        "it exists",
    )
    .await;
    assert_eq!(
        user.ok("blixard describe --proto odd.proto Probe --save set.bin")
            .await,
        "google/protobuf/any.proto\nodd.proto"
    );
    let mut set =
        FileDescriptorSet::decode(&*std::fs::read(user.path("set.bin")).unwrap()).unwrap();
    set.file[1].syntax = Some("editions".into());
    user.write("set.bin", set.encode_to_vec());
    // The server's signature is read as an `Any` with the type `Rust`.
    let response = user
        .json("blixard call $URL Greet --descriptors set.bin")
        .await;
    assert!(
        response["text"] == "Hello, !" && response["sign"]["@base64"] == "CgRSdXN0",
        "{response}"
    );
}
