//! Editions, JSON forms, and schemas with a mistake.

use blixard_harness::tools;
use blixard_rpc::{Result, iroh_service, serve, transport::grpc::GrpcServer};

use crate::user::User;

#[tokio::test]
async fn bytes_and_json_equal_those_of_the_protobuf_library() {
    if tools::find("PYTHON_WITH_GRPC", "python/bin/python").is_none() {
        return;
    }
    let user = User::new();
    user.write("encodings_check.py", include_str!("schemas.py"));
    for schema in ["forms", "defaults", "inherited"] {
        user.ok(&format!(
            "${{PYTHON_WITH_GRPC:-python}} encodings_check.py {schema}"
        ))
        .await;
    }
}

mod shop {
    #[blixard_rpc::message]
    pub(super) struct Item {
        price: u32,
    }
}

mod depot {
    #[blixard_rpc::message]
    pub(super) struct Item {
        shelf: String,
    }
}

#[iroh_service(package = "foreign.v1")]
trait Both {
    async fn mix(&self, _shop: shop::Item, _depot: depot::Item) -> Result<()> {
        Ok(())
    }
}

#[iroh_service(package = "foreign.v1")]
trait Depot {
    async fn store(&self, item: depot::Item) -> Result<depot::Item> {
        Ok(item)
    }
}

#[iroh_service(package = "foreign.v1")]
trait Shop {
    async fn sell(&self, item: shop::Item) -> Result<shop::Item> {
        Ok(item)
    }
}

impl Both for () {}
impl Depot for () {}
impl Shop for () {}

#[tokio::test]
async fn two_messages_of_one_name_affect_only_their_services() {
    let mut user = User::new();
    let router = user
        .router()
        .add(BothServer::new(()))
        .add(DepotServer::new(()))
        .add(ShopServer::new(()));
    let explains = |text: &str| {
        let parts = ["shop::Item", "depot::Item", "#[proto_name("];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    };
    explains(&router.clone().reflection().unwrap_err().to_string());
    user.serve(serve(router.clone())).await;
    for target in ["$URL", "$TICKET"] {
        assert!(
            user.ok(&format!("blixard list {target}"))
                .await
                .contains("Greet")
        );
        user.ok(&format!("blixard call {target} Greet")).await;
        let stored = format!(r#"blixard call {target} Store '{{"shelf":"A"}}'"#);
        assert_eq!(user.ok(&stored).await, r#"{"shelf":"A"}"#);
        for method in ["Both/Mix", "Sell"] {
            explains(&user.run(&format!("blixard call {target} {method}")).await.2);
        }
    }

    if !tools::installed("curl") {
        return;
    }
    let server = GrpcServer::new(router)
        .connect_protocol()
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    user.set("CONNECT", server.local_addr().unwrap());
    let post = async |method: &str, json: &str| {
        user.ok(&format!("curl -s --noproxy '*' -H content-type:application/json -d '{json}' $CONNECT/foreign.v1.{method}")).await
    };
    for (method, json) in [
        ("Depot/Store", r#"{"shelf":"A"}"#),
        ("Shop/Sell", r#"{"price":7}"#),
    ] {
        assert_eq!(post(method, json).await, json);
    }
    explains(&post("Both/Mix", "{}").await);
}

#[tokio::test]
async fn traits_are_imported_from_a_server_and_from_files() {
    let user = User::with_server().await;
    assert!(
        user.ok("blixard import $TICKET --out pb --context")
            .await
            .contains("pb/mod.rs")
    );
    let code = user.ok("cat pb/foreign.v1.rs").await;
    assert!(
        code.contains("iroh_service(") && code.contains("cx: &"),
        "{code}"
    );
    user.write(
        "a.proto",
        "syntax = 'proto3'; message M {}\n// Keys.\nservice KV { rpc Put(M) returns (M); }",
    );
    user.ok("blixard import --proto a.proto --out a").await;
    let code = user.ok("cat a/_.rs").await;
    assert!(
        code.contains("/// Keys.") && code.contains("pub trait Kv {"),
        "{code}"
    );
    user.write("pb/mod.rs", "// mine");
    user.fails("blixard import $URL --out pb", 1, "was not generated")
        .await;
    user.write("a.proto", "syntax = 'proto3';\nmessage {");
    user.fails("blixard import --proto a.proto --out a", 2, "a.proto:2:9")
        .await;
    assert_eq!(user.ok("cat a/_.rs").await, code);
}

#[tokio::test]
async fn each_declaration_gets_its_own_comment() {
    let user = User::new();
    let services = (0..300).map(|n| {
        format!(
            "message M{n} {{}}\n// Number {n}.\nservice S{n} {{ rpc Get(M{n}) returns (M{n}); }}\n"
        )
    });
    user.write("a.proto", services.collect::<String>());
    let text = user.ok("blixard describe --proto a.proto").await;
    for n in [0, 150, 299] {
        assert!(text.contains(&format!("// Number {n}.\nservice S{n} ")));
    }
}

#[tokio::test]
async fn imports_keep_options_editions_and_earlier_imports() {
    let user = User::with_server().await;
    user.write(
        "set",
        include_bytes!("../../../rpc-build/tests/import/proto/protoc.binpb"),
    );
    user.write(
        "a.proto",
        b"// caf\xe9\nmessage M { optional bool b = 1 [debug_redact = true]; } service A {}",
    );
    for source in ["--descriptors set", "--proto a.proto", "$TICKET"] {
        user.ok(&format!("blixard import {source} --out pb")).await;
    }
    for (file, part) in [
        ("options.descriptors", "/v1/{name}"),
        ("sample.rs", "pub implicit: i32"),
        ("_.rs", "REDACTED"),
        ("_.rs", "café"),
        ("mod.rs", "options.rs"),
        ("mod.rs", "foreign.v1.rs"),
    ] {
        user.ok(&format!("grep -qF '{part}' pb/{file}")).await;
    }
    user.ok("blixard import $TICKET --out pb --replace").await;
    assert!(!user.ok("cat pb/mod.rs").await.contains("options.rs"));
}

#[tokio::test]
async fn arguments_without_effect_are_named() {
    let user = User::with_server().await;
    user.write("a.proto", "service Other {}");
    user.ok("blixard describe --proto a.proto --save other")
        .await;
    user.write(
        "a.proto",
        "message M {} service A { rpc Get(M) returns (M) {} }",
    );
    user.ok("blixard describe --proto a.proto --save same")
        .await;
    for (rest, part) in [
        ("$URL", "remove the target"),
        ("b.proto", "remove the target"),
        ("-H a:b", "remove --header"),
        ("--congestion auto", "remove --congestion"),
        ("-I a.proto", "needs a folder"),
        ("--descriptors other", "two different files"),
    ] {
        let line = format!("blixard import --out pb --proto a.proto {rest}");
        user.fails(&line, 2, part).await;
    }
    for (command, unused) in [
        ("import --out pb --descriptors same", None),
        ("list A", None),
        ("describe A", None),
        ("list $URL", Some("the target")),
        ("describe M A", Some("the target")),
        ("describe A --max-time 1", Some("--max-time")),
    ] {
        let (code, _, errors) = user
            .run(&format!("blixard {command} --proto a.proto"))
            .await;
        let named = errors.trim_end().split("; remove ").nth(1);
        assert_eq!((code, named), (0, unused), "{command}: {errors}");
    }
}

#[tokio::test]
async fn types_are_visible_through_a_chain_of_public_imports() {
    let user = User::new();
    user.write(
        "a.proto",
        "import '0.proto'; service S { rpc Get(M) returns (M); }",
    );
    for n in 0..3 {
        user.write(
            &format!("{n}.proto"),
            format!("import public '{}.proto';", n + 1),
        );
    }
    user.write("3.proto", "message M {}");
    user.ok("blixard describe --proto a.proto --save set").await;
    user.ok("blixard import --descriptors set --out pb").await;
}
