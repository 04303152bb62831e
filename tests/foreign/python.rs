//! Calls between blixard-rpc and grpcio, with its packages for health, reflection and statuses.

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
