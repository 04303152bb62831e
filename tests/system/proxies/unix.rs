//! Unix sockets, with the address formats of other languages.

use crate::proxies::{
    clients::{Client, Load, none_fails},
    folder::Folder,
    program::serving,
};

#[test]
fn clients_of_other_languages_call_over_a_unix_socket() {
    let folder = Folder::new("unix");
    let path = folder.path().join("socket");
    let path = path.display();
    let _server = serving(&format!("unix:{path}"));
    let load = Load {
        method: "Say",
        channels: 2,
        callers: 2,
        calls: 5,
    };
    for address in [format!("unix:{path}"), format!("unix://{path}")] {
        let clients = [Client::Grpcio, Client::GrpcJs];
        none_fails(
            &format!("a Unix socket as {address}"),
            &clients,
            address,
            load,
        );
    }
}
