//! Peers behind NAT and proxies reach each other through own relays, and faults have clear messages.

use std::{fs, thread::scope, time::Duration};

use blixard_harness::{
    lab::{Host, Nat, Site, wire::Link},
    tools,
};

use crate::network::programs::{Relay, TRUST, in_lab, manual, serve, survive, until};

const PROGRAMS: &[&str] = &["blixard", "iroh-relay"];

fn behind(nat: Nat) -> Site {
    Site::new(nat, Link::of_millis(20))
}

/// Checks that a command fails with one line that contains `part`, and returns the line.
fn fails(host: &Host, line: &str, part: &str) -> String {
    let (succeeded, text) = host.attempt(line);
    assert!(
        !succeeded && text.lines().count() == 1 && text.contains(part),
        "{line}: {text}"
    );
    text
}

#[test]
fn the_commands_in_the_manual_give_a_direct_path() {
    in_lab(PROGRAMS, || {
        let (relay, server, client) =
            (Relay::of_the_manual(), behind(Nat::Cone), behind(Nat::Cone));
        let (expose, doctor) = manual("peers").split_once("\nblixard doctor").unwrap();
        let address = relay.site.address();
        let script =
            format!("ADDRESS={address}; CLIENT_KEY=$(blixard key new client.key); exec {expose}");
        fs::write("expose.sh", script).unwrap();
        let exposed = server.start("bash expose.sh");
        let (_, report) = client.attempt(&format!(
            "ADDRESS={address}; TICKET={}; blixard doctor{doctor}",
            exposed.line()
        ));
        assert!(
            report
                .lines()
                .any(|it| it.contains("path") && it.contains("direct, 198.18.")),
            "{report}"
        );
    });
}

#[test]
#[ignore = "takes a minute; `just check network` runs it"]
fn peers_behind_cone_nats_almost_always_get_a_direct_path() {
    in_lab(PROGRAMS, || {
        let relay = Relay::of_the_manual();
        let is_direct = |_: &u32| {
            let (_server, ticket) = serve(&behind(Nat::Cone), &relay.url);
            behind(Nat::Cone)
                .run(&format!("blixard doctor {ticket} {TRUST}"))
                .contains("direct, ")
        };
        let direct = (0..20).filter(is_direct).count();
        println!("{direct} of 20 paths are direct");
        assert!(direct >= 19);
    });
}

#[test]
fn doctor_explains_a_missing_direct_path() {
    in_lab(PROGRAMS, || {
        let (tls, plain) = (Relay::of_the_manual(), Relay::plain(Site::public()));
        scope(|scope| {
            for (relay, client, server, blocked, cause) in [
                (
                    &tls,
                    Nat::Symmetric,
                    Nat::Cone,
                    None,
                    "NAT of this machine changes ports",
                ),
                (
                    &tls,
                    Nat::Cone,
                    Nat::Symmetric,
                    None,
                    "server is behind a symmetric NAT",
                ),
                (
                    &tls,
                    Nat::Cone,
                    Nat::Cone,
                    Some("meta l4proto udp"),
                    "UDP does not reach",
                ),
                (&plain, Nat::Cone, Nat::Cone, None, "a relay without TLS"),
            ] {
                scope.spawn(move || {
                    let (client, (_server, ticket)) =
                        (behind(client), serve(&behind(server), &relay.url));
                    blocked.inspect(|it| client.block(it));
                    let report = client.run(&format!("blixard doctor {ticket} {TRUST}"));
                    assert!(report.contains(cause), "{cause}: {report}");
                    survive(&client, &ticket, Duration::from_secs(1), |_| {});
                });
            }
        });
    });
}

#[test]
fn faults_of_a_relay_are_named() {
    in_lab(PROGRAMS, || {
        let (mut relay, client) = (Relay::of_the_manual(), behind(Nat::Cone));
        let (_server, ticket) = serve(&behind(Nat::Cone), &relay.url);
        let ping = |options: &str| format!("blixard ping {ticket} -c 1 {options}");
        client.run(&format!(
            "SSL_CERT_FILE=relay-ca.pem {}",
            ping("--relay-token-file relay-token --relay-token-for $(cat relay-url)")
        ));
        fs::write("wrong", "text").unwrap();
        scope(|scope| {
            for (options, cause) in [
                ("", "unknown authority"),
                ("--relay-ca relay-ca.pem", "needs a token"),
                (
                    "--relay-ca relay-ca.pem --relay-token-file wrong --relay-token-for $(cat relay-url)",
                    "refuses the token",
                ),
                ("--relay-token-file relay-token", "--relay-token-for"),
                ("--relay-ca wrong", "BEGIN CERTIFICATE"),
                ("--relay-ca missing", "missing"),
                ("--relay-token-file relay-ca.pem", "one line"),
            ] {
                let (client, line) = (&client, ping(options));
                scope.spawn(move || fails(client, &line, cause));
            }
        });
        relay.kill();
        fails(&client, &ping(TRUST), "check that it runs");
    });
}

#[test]
fn a_ticket_works_while_any_of_its_paths_does() {
    in_lab(PROGRAMS, || {
        let mut near = Relay::plain(Site::public());
        let mut far = Relay::plain(Site::new(Nat::None, Link::of_millis(100)));
        let (hidden, public, client) = (behind(Nat::Cone), Site::public(), behind(Nat::Cone));
        let both = format!("{} {}", near.url, far.url);
        let ((server, ticket), (_, direct)) = (serve(&hidden, &both), serve(&public, &both));
        let ping = format!("blixard ping {ticket} -c 1");
        client.run(&ping);
        near.kill();
        until(&client, &ping, "relayed");

        far.kill();
        drop(server);
        let _servers = [serve(&hidden, &both), serve(&public, &both)];
        client.run(&format!("blixard ping {direct} -c 1"));
        near.start();
        until(&client, &ping, "relayed");
    });
}

#[test]
fn a_proxy_is_the_only_way_out() {
    if !tools::installed("tinyproxy") {
        return;
    }
    in_lab(PROGRAMS, || {
        let (relay, server, proxy, client) = (
            Relay::of_the_manual(),
            Site::public(),
            Site::public(),
            behind(Nat::Cone),
        );
        fs::write(
            "proxy.conf",
            "Port 3128\nLogLevel Critical\nBasicAuth user secret\n",
        )
        .unwrap();
        let _proxy = proxy.start("tinyproxy -d -c proxy.conf");
        until(&proxy, "ss -Htln", "3128");
        client.block(&format!("iif lan ip daddr != {}", proxy.address()));

        let (_server, ticket) = serve(&server, &relay.url);
        let address = format!("{}:50051", server.address());
        let forward = format!("blixard proxy {ticket} {TRUST} --allow-everyone --listen");
        let grpc = server.start(&format!("{forward} {address}"));
        assert!(grpc.line().contains(&address));
        let through = |user| {
            format!(
                "export {{HTTP,HTTPS}}_PROXY=http://{user}@{}:3128;",
                proxy.address()
            )
        };
        let (allowed, refused) = (through("user:secret"), through("user:wrong"));
        for target in [
            format!("{ticket} {TRUST}"),
            format!("http://{address}"),
            format!("dns:///{address} --plaintext"),
        ] {
            let list = format!("blixard list {target}");
            assert!(client.run(&format!("{allowed} {list}")).contains("Lasting"));
            let error = fails(&client, &format!("{refused} {list}"), "proxy");
            assert!(!error.contains("wrong"));
            // The server reaches both without the proxy, which would refuse it.
            server.run(&format!("{refused} NO_PROXY=198.19.0.0/16 {list}"));
        }
        let local = server.start(&format!("{forward} 0"));
        server.run(&format!(
            "{refused} blixard list {}",
            local.line().rsplit(' ').next().unwrap()
        ));
    });
}
