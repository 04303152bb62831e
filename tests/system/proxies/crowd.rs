//! Many clients that connect at the same time.

use crate::proxies::{
    clients::{Client, Load, none_fails},
    program::Server,
};

#[test]
fn three_hundred_clients_start_together() {
    let server = Server::start();
    let load = Load {
        method: "Say",
        channels: 300,
        callers: 1,
        calls: 1,
    };
    none_fails(
        "300 clients start together",
        &Client::ALL,
        server.address,
        load,
    );
}
