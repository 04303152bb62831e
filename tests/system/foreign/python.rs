//! Calls between blixard-rpc and grpcio, with its packages for health, reflection and statuses.

use std::{process::Command, time::Duration};

use blixard_harness::{
    folder::Folder,
    net::soon,
    talk::{TalkServer, Talker},
    tools::find,
};
use blixard_rpc::{Router, transport::grpc::GrpcServer};
use tokio::net::UnixListener;

use super::{
    program::{CHECKS, Program, Schema, Server, python},
    server_checks,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_python_client_calls_our_server() {
    let Some(mut client) = python("client.py") else {
        return;
    };
    let (server, schema) = (Server::start().await, Schema::write("python-client"));
    client.arg(server.address.to_string()).arg(schema.set());
    Program::run_client(client, &[CHECKS, &["reflection"]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn our_client_calls_a_python_server() {
    let Some(mut server) = python("server.py") else {
        return;
    };
    let schema = Schema::write("python-server");
    let (_server, address) = Program::start_server(server.arg(schema.set()));
    server_checks::run(&format!("http://{address}"), "Python").await;
}

/// grpcio sends the path as `:authority`, which must not contain a space.
#[tokio::test]
async fn grpcio_calls_over_a_unix_socket() {
    const CALLS: &str = r#"
import sys, grpc
with grpc.insecure_channel("unix:" + sys.argv[1]) as channel:
    echo = channel.unary_unary("/process.v1.Talk/Echo")
    # The second call refers to the authority of the first.
    for _ in range(2):
        assert echo(b"\n\x01a", timeout=10) == b"\n\x01a"
        print("ok echo")
"#;
    let Some(python) = find("PYTHON_WITH_GRPC", "python/bin/python") else {
        return;
    };
    let folder = Folder::new("grpcio");
    let path = folder.path().join("a b.sock");
    let server = GrpcServer::new(Router::new().add(TalkServer::new(Talker::default())));
    let server = server.spawn(UnixListener::bind(&path).unwrap());
    let mut client = Command::new(python);
    client.args(["-c", CALLS]).arg(path);
    Program::run_client(client, &["echo", "echo"]).await;
    soon(server.shutdown(Duration::ZERO)).await;
}
