//! Rolling restarts without a proxy.

use std::{fs, net::SocketAddr, process::Command, thread::sleep, time::Duration};

use crate::proxies::{
    clients::{Target, none_fails_during, with_hosts},
    folder::Folder,
    program::{Server, free_port, restart_each},
    rounds,
    tools::skip,
};

#[test]
fn a_successor_shares_the_port() {
    let mut server = Server::start();
    let address = server.address;
    none_fails_during("rolling restart, shared port", 50, address, || {
        for _ in 0..rounds() {
            let successor = Server::at(address);
            std::mem::replace(&mut server, successor).stop();
        }
    });
}

#[test]
fn connections_reach_their_maximum_age() {
    let server = Server::with_max_age(Duration::from_millis(500));
    none_fails_during("maximum age of 0.5 s", 20, server.address, || {
        sleep(Duration::from_secs(2));
    });
}

/// A name with two addresses, like a headless Kubernetes service, whose name has the address of every pod.
#[test]
fn servers_restart_behind_a_name() {
    let folder = Folder::new("names");
    let hosts = folder.path().join("hosts");
    fs::write(&hosts, "127.0.0.1 greeter.test\n127.0.0.2 greeter.test\n").unwrap();
    let tried = with_hosts(&Command::new("true"), &hosts).status();
    if !tried.is_ok_and(|status| status.success()) {
        skip("this user may make no mount namespace, in which names have other addresses");
        return;
    }
    let port = free_port();
    let mut servers = [1, 2].map(|host| Server::at(SocketAddr::from(([127, 0, 0, host], port))));
    let target = Target::named("greeter.test", port, &hosts);
    none_fails_during(
        "rolling restart, name with two addresses",
        50,
        target,
        // As the manual advises. gRPC clients avoid an address for up to 1.2 s after one refusal, and
        // 1.9 s after two. A busy client begins that time late.
        || restart_each(&mut servers, Duration::from_secs(3)),
    );
}
