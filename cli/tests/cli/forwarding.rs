//! `proxy` and `expose`, with clients and servers of other languages.

use blixard_harness::tools::{find, installed};
use blixard_rpc::{
    Code, Dispatch as _,
    call::{Body, Request},
    connect,
    transport::grpc::GrpcServer,
};
use rustix::process::Signal;
use tokio::net::UnixListener;

use crate::{
    program::{CHECKS, Program, Schema, node, python},
    server_checks, stock,
    user::User,
};

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_other_languages_call_through_the_proxy() {
    let schema = Schema::write("cli-clients");
    let connect_checks = vec![
        "HTTP/1.1 JSON",
        "HTTP/1.1 protobuf",
        "HTTP/2 JSON",
        "HTTP/2 protobuf",
    ];
    for (client, scheme, files, checks) in [
        (
            python("client.py"),
            "",
            schema.set(),
            [CHECKS, &["reflection"]].concat(),
        ),
        (
            node("client.js"),
            "",
            schema.folder().to_owned(),
            CHECKS.to_vec(),
        ),
        (node("connect.js"), "http://", schema.set(), connect_checks),
    ] {
        let Some(mut client) = client else { continue };
        let mut user = User::with_server().await;
        let (proxy, url) = user
            .start("PROXY", "blixard proxy $TICKET --listen 0")
            .await;
        client.arg(url.replace("http://", scheme)).arg(files);
        Program::run_client(client, &checks).await;
        assert_eq!(proxy.signal(Signal::TERM).await, Some(0));
    }
}

#[tokio::test]
async fn only_pages_of_listed_origins_call_through_the_proxy() {
    if !installed("curl") {
        return;
    }
    let mut user = User::with_server().await;
    let _proxy = user
        .start(
            "PROXY",
            "blixard proxy $TICKET --listen 0 --origin http://app.example",
        )
        .await;
    let curl = "curl -s -H content-type:application/grpc-web-text -d AAAAAAA= $PROXY/foreign.v1.Probe/Greet";
    assert_eq!(
        user.ok(&format!(
            "{curl} -H origin:http://app.example | base64 -d | grep -ao 'Hello\\|grpc-status:0'"
        ))
        .await,
        "Hello\ngrpc-status:0"
    );
    assert_eq!(
        user.ok(&format!(
            "{curl} -H origin:http://other.example -w %{{http_code}}"
        ))
        .await,
        "403"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_of_other_languages_are_reached_over_iroh() {
    let (mut user, schema) = (User::new(), Schema::write("cli-servers"));
    for (server, files, language) in [
        (python("server.py"), schema.set(), "Python"),
        (node("server.js"), schema.folder().to_owned(), "Node"),
    ] {
        let Some(mut server) = server else { continue };
        let (first, address) = Program::start_server(server.arg(files));
        let (_expose, ticket) = user
            .start(
                "TICKET",
                &format!("blixard expose http://{address} --bind 127.0.0.1:0 --allow-everyone"),
            )
            .await;
        server_checks::run(&ticket, language).await;

        let greet = "blixard call $TICKET Greet --descriptors $SET";
        user.set("SET", schema.set().display());
        drop(first);
        let (code, _, error) = user.run(greet).await;
        assert!(
            code != 0 && error.contains("UNAVAILABLE"),
            "{language}: {error}"
        );
        let _second = Program::start_server(server.env("PROBE_ADDRESS", address.to_string()));
        user.ok(&format!("until {greet}; do sleep 0.1; done")).await;
    }
}

#[tokio::test]
async fn grpcurl_reaches_a_tonic_server_with_an_allowed_key() {
    let mut user = User::new();
    let key = user.ok("blixard key new ada.key").await;
    let _expose = user
        .start(
            "TICKET",
            &format!(
                "blixard expose http://{} --bind 127.0.0.1:0 --allow {key}",
                stock::start()
            ),
        )
        .await;
    user.fails("blixard list $TICKET", 1, "is not in the server's --allow")
        .await;
    let _proxy = user
        .start(
            "PROXY",
            "blixard proxy $TICKET --listen 0 --key-file ada.key",
        )
        .await;
    let grpcurl = find("GRPCURL", "grpcurl/bin/grpcurl");
    for (method, requests, responses) in [
        ("Greet", "{}", &*format!(r#"{{"text":"{key}"}}"#)),
        ("Count", r#"{"from":2}"#, r#"{"value":2}{"value":1}{}"#),
        ("Sum", r#"{"value":2}{"value":3}"#, r#"{"value":"5"}"#),
        (
            "Talk",
            r#"{"value":"a"}{"value":"b"}"#,
            r#"{"value":"a"}{"value":"b"}"#,
        ),
    ] {
        let options = format!("-H blixard-peer:forged -d '{requests}'");
        let ours = format!("blixard call {options} --key-file ada.key $TICKET");
        let theirs = grpcurl
            .iter()
            .map(|path| format!("{} {options} -plaintext ${{PROXY#http://}}", path.display()));
        for client in theirs.chain([ours]) {
            assert_eq!(
                user.ok(&format!("{client} foreign.v1.Probe/{method} | tr -d ' \n'"))
                    .await,
                responses
            );
        }
    }
}

#[tokio::test]
async fn only_paths_of_methods_are_forwarded() {
    let mut user = User::new();
    let (_expose, ticket) = user
        .start(
            "TICKET",
            &format!(
                "blixard expose http://{} --bind 127.0.0.1:0 --allow-everyone",
                stock::start()
            ),
        )
        .await;
    let channel = connect(ticket).await.unwrap();
    let call = |path| channel.dispatch(Request::by_path(path, Body::one("".into())));
    // The server looks only at the last name.
    call("/a/Greet").await.unwrap();
    for path in [
        "/a/../Greet",
        "/../Greet",
        "/a%2f/Greet",
        "/a/Greet?x",
        "//Greet",
    ] {
        assert_eq!(
            call(path).await.unwrap_err().code(),
            Code::Unimplemented,
            "{path}"
        );
    }
}

#[tokio::test]
async fn calls_resume_after_each_process_was_killed() {
    let mut user = User::with_server().await;
    // The first process stands in for a gRPC server. Each port is free at the first start, and the same at the second.
    let chain = [
        ("SERVER", "blixard proxy $URL --listen 0${SERVER##*:}"),
        (
            "EXPOSED",
            "blixard expose $SERVER --key-file expose.key --allow-everyone",
        ),
        ("PROXY", "blixard proxy $EXPOSED --listen 0${PROXY##*:}"),
    ];
    let mut first = Vec::new();
    for (variable, line) in chain {
        user.set(variable, "");
        first.push(user.start(variable, line).await);
    }
    let mut second = Vec::new();
    for ((variable, line), (process, address)) in chain.into_iter().zip(first) {
        let request = format!(r#"'{{"name": "{variable}"}}'"#);
        let mut stream = user.spawn(&format!("blixard call $PROXY Drip {request}"));
        stream.line().await;
        process.signal(Signal::KILL).await;
        // The stream must not end as if it were complete, and its handler must stop.
        assert_eq!(stream.end().await, Some(1));
        user.ok(&format!("blixard call $URL Cancelled {request}"))
            .await;
        let (process, again) = user.start(variable, line).await;
        assert_eq!(again, address);
        second.push(process);
        user.ok("for _ in {1..100}; do blixard health $PROXY && exit; sleep 0.1; done; false")
            .await;
    }
}

#[tokio::test]
async fn json_works_once_a_late_server_has_started() {
    if !installed("curl") {
        return;
    }
    let mut user = User::new();
    let _proxy = user
        .start("PROXY", "blixard proxy unix:socket --listen 0")
        .await;
    let curl = |method, codec| {
        format!(
            "curl -so /dev/null -w %{{http_code}} -H content-type:application/{codec} -d {{}} $PROXY/foreign.v1.Probe/{method}"
        )
    };
    assert_eq!(user.ok(&curl("Greet", "json")).await, "503");
    let _server = GrpcServer::new(user.router().reflection().unwrap())
        .spawn(UnixListener::bind(user.path("socket")).unwrap());
    user.ok(&format!(
        "until [ $({}) = 200 ]; do sleep 0.1; done",
        curl("Greet", "json")
    ))
    .await;
    assert_eq!(user.ok(&curl("Count", "proto")).await, "415");
    let get = curl("Nothing'?encoding=json&message=%7B%7D'", "json") + " -X GET";
    assert_eq!(user.ok(&get).await, "404");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_proxy_serves_only_its_owner() {
    if !installed("curl") || !installed("setpriv") {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        return blixard_harness::tools::skip("only root can act as another user");
    }
    let mut user = User::with_server().await;
    let greet = "curl -s -H content-type:application/json -d {}";
    let other = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    for (flag, admits_others) in [("", false), ("--all-users", true)] {
        let line = format!("blixard proxy $TICKET --listen 0 {flag} 2>log");
        let (_proxy, url) = user.start("PROXY", &line).await;
        // The second client has a socket of IPv6.
        for url in [url.clone(), url.replace("127.0.0.1", "[::ffff:127.0.0.1]")] {
            let greet = format!("{greet} -g {url}/foreign.v1.Probe/Greet");
            assert!(user.ok(&greet).await.contains("Hello"));
            let (_, answer, _) = user.run(&format!("{other} {greet}")).await;
            assert_eq!(answer.contains("Hello"), admits_others, "{answer}");
        }
        assert_eq!(
            user.ok("cat log").await.contains("--all-users"),
            !admits_others
        );
    }
}

#[tokio::test]
async fn pages_cannot_borrow_the_owner_of_the_proxy() {
    if !installed("curl") {
        return;
    }
    let mut user = User::with_server().await;
    let _proxy = user
        .start("PROXY", "blixard proxy $TICKET --listen 0")
        .await;
    // A page whose name now resolves to loopback has its own origin as the host.
    let page = "-H host:page.example -H origin:http://page.example";
    for kind in [
        "application/json",
        "application/grpc-web",
        "application/grpc",
        "text/plain",
    ] {
        let line = format!(
            "curl -so /dev/null -w %{{http_code}} {page} -H content-type:{kind} -d {{}} $PROXY/foreign.v1.Probe/Greet"
        );
        assert_ne!(user.run(&line).await.1, "200", "{kind}");
    }
}

#[tokio::test]
async fn the_proxy_listens_on_a_private_socket() {
    let mut user = User::with_server().await;
    let line = "blixard proxy $TICKET --listen unix:proxy.sock";
    let (proxy, _) = user.start("PROXY", line).await;
    assert_eq!(user.ok("stat -c %a proxy.sock").await, "600");
    assert!(
        user.ok("blixard call $PROXY Greet {}")
            .await
            .contains("Hello")
    );
    assert_eq!(proxy.signal(Signal::TERM).await, Some(0));
}
