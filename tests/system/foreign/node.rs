//! Calls between blixard-rpc and grpc-js, with the `.proto` files that our traits print.

use super::{
    program::{CHECKS, Program, Schema, Server, node},
    server_checks,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_client_calls_our_server() {
    let Some(mut client) = node("client.js") else {
        return;
    };
    let (server, schema) = (Server::start().await, Schema::write("node-client"));
    client.arg(server.address.to_string()).arg(schema.folder());
    Program::run_client(client, CHECKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn our_client_calls_a_node_server() {
    let Some(mut server) = node("server.js") else {
        return;
    };
    let schema = Schema::write("node-server");
    let (_server, address) = Program::start_server(server.arg(schema.folder()));
    server_checks::run(&format!("http://{address}"), "Node").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_es_calls_our_server() {
    let Some(mut client) = node("connect.js") else {
        return;
    };
    let (server, schema) = (Server::start().await, Schema::write("node-connect"));
    client
        .arg(format!("http://{}", server.address))
        .arg(schema.set());
    Program::run_client(
        client,
        &[
            "HTTP/1.1 JSON",
            "HTTP/1.1 protobuf",
            "HTTP/2 JSON",
            "HTTP/2 protobuf",
        ],
    )
    .await;
}
