//! Calls on links that reject, throttle or shrink packets, and through relays that are far or untrusted.

use std::{
    fmt::Debug,
    thread::{self, scope, sleep},
    time::{Duration, Instant},
};

use blixard_harness::lab::{Nat, Process, Site, wire::Link};

use crate::network::programs::{Relay, TRUST, in_lab, serve, survive, until};

const PROGRAMS: &[&str] = &["blixard", "iroh-relay"];
const SECOND: Duration = Duration::from_secs(1);
const THROTTLED: &str = "meta l4proto udp limit rate over 4 kbytes/second burst 8 kbytes";

/// Runs all cases at the same time, each with a client behind NAT and a public server.
fn each<T: Debug + Send>(
    cases: impl IntoIterator<Item = T>,
    check: impl Fn(T, &Site, &Site) + Sync,
) {
    scope(|scope| {
        for case in cases {
            let thread = thread::Builder::new().name(format!("{case:?}"));
            thread
                .spawn_scoped(scope, || {
                    check(
                        case,
                        &Site::new(Nat::Cone, Link::of_millis(20)),
                        &Site::public(),
                    )
                })
                .unwrap();
        }
    });
}

/// Starts a server on both transports. Returns its ticket and its URL.
fn serve_both(server: &Site, settings: &str) -> (Process, String, String) {
    let address = format!("{}:50051", server.address());
    let process = server.start(&format!(
        "{settings} GRPC={address} roamer serve {}.key",
        server.network
    ));
    let ticket = process.line();
    (process, ticket, format!("http://{address}"))
}

/// Returns a client that transfers its first message in three seconds.
fn transfer(client: &Site, line: &str) -> Process {
    let calls = client.start(line);
    assert_eq!(calls.line(), "calling");
    calls
}

#[test]
fn calls_survive_a_firewall_that_rejects_packets() {
    in_lab(&[], || {
        each(
            [
                "reject",
                "reject with icmp admin-prohibited",
                "ct state new reject",
            ],
            |rule, _, _| {
                // With private addresses, the server also checks the port of its client.
                let [client, server] = [(); 2].map(|()| Site::new(Nat::Vpn, Link::default()));
                server
                    .router
                    .run("nft add rule lab passing ct state new counter");
                let (serving, ticket) = serve(&server, "");
                survive(&client, &ticket, 10 * SECOND, |_| {
                    server
                        .router
                        .run(&format!("nft add rule lab passing {rule}"));
                    if rule.starts_with("ct") {
                        serving.signal("STOP");
                    }
                    sleep(8 * SECOND);
                    serving.signal("CONT");
                    server.heal();
                });
            },
        );
    });
}

#[test]
fn a_new_call_outlasts_a_firewall_that_rejects_packets() {
    in_lab(&[], || {
        each([()], |(), client, server| {
            let (_serving, ticket) = serve(server, "");
            let calls = transfer(client, &format!("PAUSE=6 roamer put {ticket} 1"));
            client.router.run("nft add rule lab passing reject");
            sleep(13 * SECOND);
            client.heal();
            assert!(calls.line().starts_with("Ok"));
        })
    });
}

#[test]
fn a_killed_server_on_the_local_network_ends_its_calls() {
    in_lab(&[], || {
        let server = Site::public();
        let (serving, ticket) = serve(&server, "");
        let hanging = server.router.start(&format!("roamer hang {ticket}"));
        assert_eq!(serving.line(), "hanging");
        drop(serving);
        assert!(hanging.line().contains("its port is closed"));
    });
}

#[test]
fn transfers_leave_a_throttled_or_narrow_path_for_the_relay() {
    const NARROW: &str = "meta l4proto udp meta length > 1124";
    in_lab(PROGRAMS, || {
        let relay = Relay::plain(Site::public());
        // On the throttled path, two transfers would need 256 seconds. Larger ones would only measure the processor time that the
        // unoptimized relay gets beside other tests.
        let cases =
            [(THROTTLED, 512), (NARROW, 1024), (NARROW, 2)].map(|it| [("put", it), ("get", it)]);
        each(
            cases.concat(),
            |(direction, (dropped, kib)), client, server| {
                let (_serving, ticket) = serve(server, &relay.url);
                let calls = transfer(
                    client,
                    &format!("timeout 100 roamer {direction} {ticket} {kib}"),
                );
                client.block(dropped);
                let began = Instant::now();
                assert_eq!([calls.line(), calls.line()], ["Ok(())"; 2]);
                println!("{direction} {kib} KiB, {dropped}: {:?}", began.elapsed());
            },
        );
    });
}

#[test]
#[ignore = "waits for a path to expire; `just check network` runs it"]
fn a_throttled_transfer_regains_a_lost_path_through_the_relay() {
    in_lab(PROGRAMS, || {
        let mut relay = Relay::plain(Site::public());
        let cases = ["put", "get"].map(|direction| {
            let client = Site::new(Nat::Cone, Link::of_millis(20));
            let (serving, ticket) = serve(&Site::public(), &relay.url);
            let calls = transfer(
                &client,
                &format!("PAUSE=70 timeout 170 roamer {direction} {ticket} 1024"),
            );
            (client, serving, calls)
        });
        sleep(5 * SECOND);
        relay.kill();
        sleep(40 * SECOND);
        relay.start();
        cases
            .iter()
            .for_each(|(client, ..)| client.block(THROTTLED));
        for (.., calls) in &cases {
            assert_eq!([calls.line(), calls.line()], ["Ok(())"; 2]);
        }
    });
}

#[test]
fn a_narrow_path_without_a_relay_fails_calls_and_is_named() {
    in_lab(PROGRAMS, || {
        each(
            [("put", 2), ("put", 1024), ("get", 2), ("get", 1024)],
            |(direction, kib), client, server| {
                let (_serving, ticket, url) = serve_both(server, "MAX_SILENCE=28");
                let line = format!("MAX_SILENCE=28 timeout 100 roamer {direction} {ticket} {kib}");
                let (dual, alone) = (
                    client.start(&format!("FALLBACK={url} {line}")),
                    transfer(client, &line),
                );
                assert_eq!(dual.line(), "calling");
                client.block("meta l4proto udp meta length > 1124");
                let (_, report) = client.attempt(&format!("blixard doctor {ticket}"));
                assert!(
                    report.contains("only small packets reach the server"),
                    "{report}"
                );
                let error = alone.line();
                assert!(error.contains("UNAVAILABLE"), "{error}");
                // The call in flight fails too, unless it had not been sent.
                let _ = dual.line();
                assert_eq!(dual.line(), "Ok(())");
            },
        );
    });
}

#[test]
fn either_side_can_force_the_relay() {
    in_lab(PROGRAMS, || {
        let relay = Relay::plain(Site::public());
        each(
            [("RELAY_ONLY=1", ""), ("", "--relay-only")],
            |(serving, calling), client, server| {
                let process = server.start(&format!(
                    "{serving} roamer serve {}.key {}",
                    server.network, relay.url
                ));
                let text = client.run(&format!("blixard ping -c 3 {} {calling}", process.line()));
                assert!(
                    text.contains("relayed") && !text.contains("direct"),
                    "{text}"
                );
                let (_, text) = server.attempt("RELAY_ONLY=1 roamer serve other.key");
                assert!(text.contains("needs a relay"), "{text}");
            },
        );
    });
}

#[test]
fn a_direct_path_returns_after_an_outage_without_the_relay() {
    in_lab(PROGRAMS, || {
        let (mut relay, client) = (
            Relay::plain(Site::public()),
            Site::new(Nat::Cone, Link::of_millis(20)),
        );
        let (_serving, ticket) = serve(&Site::public(), &relay.url);
        // iroh alone would try the direct path a minute after the handshake.
        let waiting = transfer(&client, &format!("timeout 55 roamer wait {ticket} 36000"));
        sleep(3 * SECOND);
        relay.kill();
        client.block("");
        sleep(20 * SECOND);
        client.heal();
        assert_eq!(waiting.line(), "Ok(())");
    });
}

#[test]
fn a_server_far_from_its_relay_is_reachable() {
    in_lab(PROGRAMS, || {
        let relay = Relay::of_the_manual();
        each([700, 1000], |millis, client, _| {
            let server = Site::new(Nat::Symmetric, Link::of_millis(millis));
            server.block("meta l4proto udp");
            let (_serving, ticket) = serve(&server, &relay.url);
            until(client, &format!("blixard list {ticket} {TRUST}"), "Lasting");
        });
    });
}

#[test]
fn a_relay_without_tls_gets_only_a_token_that_is_bound_to_it() {
    in_lab(PROGRAMS, || {
        let (site, client) = (Site::public(), Site::public());
        site.run("echo secret >token; echo 'access.shared_token = [\"secret\"]' >relay.toml");
        let _relay = site.start("RUST_LOG=off iroh-relay --dev --config-path relay.toml");
        until(&site, "ss -Htln", "3340");
        let url = format!("http://{}:3340", site.address());
        let (_serving, ticket) = serve(
            &Site::new(Nat::Symmetric, Link::default()),
            &format!("{url}/?token=secret"),
        );
        let list = format!("blixard list {ticket} --relay-token-file token");
        let (_, text) = client.attempt(&list);
        assert!(text.contains("--relay-token-for"), "{text}");
        let text = client.run(&format!("BLIXARD_LOG=debug {list} --relay-token-for {url}"));
        assert!(
            text.contains("Lasting") && !text.contains("=secret"),
            "{text}"
        );
    });
}

#[test]
fn calls_over_grpc_survive_an_outage_up_to_the_limit() {
    in_lab(&[], || {
        each(["", "MAX_SILENCE=8"], |limit, client, server| {
            let (serving, _, url) = serve_both(server, limit);
            if limit.is_empty() {
                let waiting = transfer(client, &format!("roamer wait {url} 40000"));
                client.block("");
                sleep(36 * SECOND);
                client.heal();
                return assert_eq!(waiting.line(), "Ok(())");
            }
            let hanging = client.start(&format!("{limit} timeout 60 roamer hang {url}"));
            assert_eq!(serving.line(), "hanging");
            client.block("");
            let error = hanging.line();
            assert!(
                error.contains("UNAVAILABLE") && error.contains("max_silence"),
                "{error}"
            );
            assert_eq!(serving.line(), "ended");
        });
    });
}

#[test]
#[ignore = "takes ten minutes; `just check network` runs it"]
fn a_limit_of_ten_minutes_holds() {
    in_lab(PROGRAMS, || {
        let relay = Relay::plain(Site::public());
        each(
            ["iroh", "relay", "grpc"]
                .map(|it| [(it, 10_000), (it, 595_000)])
                .concat(),
            |(way, millis), client, server| {
                let (_serving, ticket, url) = serve_both(server, "MAX_SILENCE=600");
                let relayed = server.start(&format!(
                    "MAX_SILENCE=600 roamer serve {way}{millis}.key {}",
                    relay.url
                ));
                let target = match way {
                    "iroh" => ticket,
                    "relay" => relayed.line(),
                    _ => url,
                };
                let waiting = transfer(
                    client,
                    &format!("MAX_SILENCE=600 roamer wait {target} {millis}"),
                );
                client.block("");
                sleep(585 * SECOND);
                client.heal();
                assert_eq!(waiting.line(), "Ok(())");
            },
        );
    });
}
