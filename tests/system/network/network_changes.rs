//! Calls survive when a device changes its network, and fail soon when the process of the peer was killed. At first the peer cannot tell
//! these cases apart.

use std::{
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use blixard_harness::lab::{Nat, Site, wire::Link};

use crate::network::programs::{in_lab, serve, survive};

/// A change of the client's network: commands that disconnect it, the length of the outage, and commands that connect it again.
struct Change {
    name: &'static str,
    before: &'static [&'static str],
    outage: Duration,
    after: &'static [&'static str],
}

/// The commands are arguments of `ip`. `{n}` is the client's first network, `{m}` its second network, and `{s}` that of the server.
const CHANGES: [Change; 7] = [
    Change {
        name: "another address in the same network",
        before: &["address del {n}.2/24 dev eth0"],
        outage: Duration::ZERO,
        after: &[
            "address add {n}.3/24 dev eth0",
            "route add default via {n}.1",
        ],
    },
    Change {
        name: "another address after a while",
        before: &["address del {n}.2/24 dev eth0"],
        outage: Duration::from_secs(5),
        after: &[
            "address add {n}.3/24 dev eth0",
            "route add default via {n}.1",
        ],
    },
    Change {
        name: "another link in the place of one that is gone",
        before: &["link del eth0"],
        outage: Duration::from_secs(4),
        after: &[
            "address add {m}.2/24 dev eth1",
            "route add default via {m}.1",
        ],
    },
    Change {
        name: "the same link that was down",
        before: &["link set eth0 down"],
        outage: Duration::from_secs(7),
        after: &["link set eth0 up", "route add default via {n}.1"],
    },
    Change {
        name: "a network that only has a route to the server",
        before: &["address del {n}.2/24 dev eth0"],
        outage: Duration::from_secs(1),
        after: &[
            "address add {n}.4/24 dev eth0",
            "route add {s}.0/24 via {n}.1",
        ],
    },
    Change {
        name: "a second link before the first one goes",
        before: &[
            "address add {m}.2/24 dev eth1",
            "route replace default via {m}.1",
        ],
        outage: Duration::ZERO,
        after: &["link del eth0"],
    },
    // For five seconds only new connections work, as if the server had restarted.
    Change {
        name: "a second link without a default route",
        before: &[
            "address add {m}.2/24 dev eth1",
            "route add {s}.0/24 via {m}.1",
        ],
        outage: Duration::from_millis(500),
        after: &["link del eth0"],
    },
];

/// Duration of the client's calls. Every change takes less time.
const CALLS: Duration = Duration::from_secs(9);

#[test]
fn calls_survive_a_network_change_of_the_client() {
    in_lab(&[], || {
        let server = Site::public();
        let (_server, ticket) = serve(&server, "");
        let check = |change: Change| {
            let (client, other) = (Site::public(), Site::public());
            // The client takes the place of the host at the other site.
            other.run(&format!(
                "ip link set eth0 netns {} name eth1 up",
                client.name()
            ));
            let run_ip = |lines: &[&str]| {
                for line in lines {
                    let line = line
                        .replace("{n}", &client.network)
                        .replace("{m}", &other.network);
                    client.run(&format!("ip {}", line.replace("{s}", &server.network)));
                }
            };
            let longest = survive(&client, &ticket, CALLS, |_| {
                run_ip(change.before);
                sleep(change.outage);
                run_ip(change.after);
            });
            println!("{}: paused for {longest:?}", change.name);
        };
        scope(|scope| {
            for change in CHANGES {
                scope.spawn(|| check(change));
            }
        });
    });
}

#[test]
fn calls_survive_a_short_outage_of_the_server() {
    in_lab(&[], || {
        let server = Site::public();
        let (_server, ticket) = serve(&server, "");
        survive(&Site::public(), &ticket, Duration::from_secs(4), |_| {
            server.run(&format!(
                "ip link set eth0 down; sleep 1; ip link set eth0 up; ip route add default via {}.1",
                server.network
            ));
        });
    });
}

/// Maximum time until a killed process is detected. An idle machine needs five seconds.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(9);

#[test]
fn a_killed_process_is_detected_by_its_closed_port() {
    in_lab(&[], || {
        // A server asks the port of a client only in its own private network. The router also has a
        // public address, to which iroh sometimes moves the connection.
        let site = Site::new(Nat::Vpn, Link::default());
        let (server, ticket) = serve(&site, "");
        let [killed, survivor] =
            [(); 2].map(|()| site.router.start(&format!("roamer hang {ticket}")));
        assert_eq!([server.line(), server.line()], ["hanging"; 2]);
        drop(killed);
        let since = Instant::now();
        assert_eq!(server.line(), "ended");
        assert!(
            since.elapsed() < MAX_DETECTION_TIME,
            "{:?}",
            since.elapsed()
        );

        drop(server);
        let since = Instant::now();
        let status = survivor.line();
        assert!(
            since.elapsed() < MAX_DETECTION_TIME,
            "{:?}",
            since.elapsed()
        );
        assert!(status.contains("UNAVAILABLE"), "{status}");
    });
}
