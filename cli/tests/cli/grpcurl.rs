//! Flags and habits of grpcurl.

use std::fs;

use blixard_rpc::{
    call::Request,
    middleware::{Next, from_fn},
    serve,
    transport::grpc::{GrpcServer, ServerTls},
};

use crate::user::User;

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_or_ignored() {
    let mut user = User::new();
    for name in ["own", "other"] {
        user.ok(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key \
             -out {name}.pem -subj /CN=shop -addext subjectAltName=DNS:shop.test"
        ))
        .await;
    }
    let [certificate, key] = ["own.pem", "own.key"].map(|it| fs::read(user.path(it)).unwrap());
    let server = GrpcServer::new(user.router()).tls(ServerTls::new(&certificate, &key).unwrap());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    user.set("AT", server.local_addr().unwrap());
    user.ok("blixard health -cacert own.pem -authority shop.test:443 $AT")
        .await;
    user.fails("blixard health -cacert own.pem $AT", 3, "not for 127.0.0.1")
        .await;
    user.fails(
        "blixard health -cacert other.pem -authority shop.test $AT",
        3,
        "certificate",
    )
    .await;
    let (code, _, errors) = user.run("blixard health -insecure http://$AT").await;
    assert!(code == 2 && errors.contains("https://"), "{errors}");
    let (code, _, errors) = user.run("blixard health -insecure $AT").await;
    assert!(code == 0 && errors.contains("not verified"), "{errors}");
}

#[tokio::test]
async fn flags_work_or_are_named_in_full() {
    let user = User::with_server().await;
    let call = r#"blixard call $URL Greet -d '{"name": "Ada", "newer": 1}'"#;
    user.fails(call, 2, "newer").await;
    assert!(
        user.ok(&format!("{call} -allow-unknown-fields"))
            .await
            .contains("Ada")
    );
    for flag in ["-use-reflection", "-keepalive-time", "-verbosity"] {
        let (code, _, errors) = user.run(&format!("{call} {flag}")).await;
        assert!(code == 2 && errors.contains(flag), "{errors}");
    }
    user.fails("blixard list $TICKET -authority a", 2, "gRPC")
        .await;
    let all = user.ok("blixard describe $URL").await;
    for part in ["service Probe", "service Health", "message Greeting "] {
        assert_eq!(all.matches(part).count(), 1, "{part}: {all}");
    }
}

#[tokio::test]
async fn a_benchmark_uses_each_of_its_connections() {
    let (mut user, (sender, callers)) = (User::new(), std::sync::mpsc::channel());
    let router = user
        .router()
        .layer(from_fn(move |request: Request, next: Next| {
            sender.send(request.peer.to_string()).unwrap();
            next.run(request)
        }));
    user.serve(serve(router)).await;
    for target in ["$URL", "$TICKET"] {
        user.ok(&format!(
            r#"blixard bench {target} Greet -d '{{"name": "Ada"}}' --connections 3 -n 30"#
        ))
        .await;
        assert_eq!(
            callers
                .try_iter()
                .collect::<std::collections::HashSet<_>>()
                .len(),
            3
        );
    }
}

#[tokio::test]
async fn the_limit_for_messages_can_be_lowered_and_raised() {
    let mut user = User::new();
    user.serve(serve(user.router()).limits(blixard_rpc::SizeLimits::HIGHEST))
        .await;
    for (file, bytes) in [("small", 100), ("large", 11 << 20)] {
        user.write(file, format!(r#"{{"name": "{}"}}"#, "a".repeat(bytes)));
    }
    let call = "blixard call $TICKET Probe/Greet";
    user.fails(&format!("{call} @large"), 2, "--max-message-bytes")
        .await;
    user.fails(&format!("{call} @small -max-msg-sz 50"), 2, "limit of 50")
        .await;
    user.ok(&format!("{call} @large -max-msg-sz 33554432 >/dev/null"))
        .await;
}
