//! Calls survive silence, whatever its cause, and clients find a server that has restarted.

use std::{
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use blixard_harness::{
    lab::{Nat, Process, Site, wire::Link},
    seed::Seed,
};

use crate::network::programs::{Relay, in_lab, serve, survive, until};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ClientCutOff,
    ServerCutOff,
    OneWay,
    ClientPaused,
    ServerPaused,
    UdpBlocked,
    RelayDown,
    FarAndLossy,
}

const FAULTS: [Fault; 8] = [
    Fault::ClientCutOff,
    Fault::ServerCutOff,
    Fault::OneWay,
    Fault::ClientPaused,
    Fault::ServerPaused,
    Fault::UdpBlocked,
    Fault::RelayDown,
    Fault::FarAndLossy,
];

/// A client behind NAT, and its server.
struct Pair {
    client: Site,
    server: Site,
    serving: Process,
    ticket: String,
    relay: Option<Relay>,
}

impl Pair {
    /// A server behind NAT is reached only through its relay.
    fn new(server: Nat, has_relay: bool) -> Self {
        let relay = has_relay.then(|| Relay::plain(Site::public()));
        let server = Site::new(server, Link::default());
        let (serving, ticket) = serve(&server, relay.as_ref().map_or("", |it| &it.url));
        let client = Site::new(Nat::Cone, Link::of_millis(40));
        Self {
            client,
            server,
            serving,
            ticket,
            relay,
        }
    }

    /// Applies the faults in turn, each for its time and followed by a pause. Returns the longest pause of the download.
    fn survive(&mut self, faults: &[(Fault, Duration)], pause: Duration) -> Duration {
        let time = faults.iter().map(|it| it.1 + pause).sum::<Duration>() + pause;
        let (client, ticket) = (self.client.clone(), self.ticket.clone());
        survive(&client, &ticket, time, |calls| {
            for &(fault, time) in faults {
                sleep(pause);
                self.apply(fault, time, calls);
            }
        })
    }

    fn apply(&mut self, fault: Fault, time: Duration, calls: &Process) {
        match fault {
            Fault::ClientCutOff => self.client.block(""),
            Fault::ServerCutOff => self.server.block(""),
            Fault::OneWay => self.client.block("iif wan"),
            Fault::ClientPaused => calls.signal("STOP"),
            Fault::ServerPaused => self.serving.signal("STOP"),
            Fault::UdpBlocked => self.client.block("meta l4proto udp"),
            Fault::RelayDown => self.relay.iter_mut().for_each(Relay::kill),
            Fault::FarAndLossy => self.client.set_link(Link {
                loss_percent: 10,
                ..Link::of_millis(600)
            }),
        }
        sleep(time);
        match fault {
            Fault::ClientCutOff | Fault::OneWay | Fault::UdpBlocked => self.client.heal(),
            Fault::ServerCutOff => self.server.heal(),
            Fault::ClientPaused => calls.signal("CONT"),
            Fault::ServerPaused => self.serving.signal("CONT"),
            Fault::RelayDown => self.relay.iter_mut().for_each(Relay::start),
            Fault::FarAndLossy => self.client.set_link(Link::of_millis(40)),
        }
    }
}

/// Applies every fault to every kind of server at the same time, and returns the longest pauses.
fn each_fault(servers: &[(Nat, bool)], time: Duration) -> Vec<(String, Duration)> {
    let cases = servers
        .iter()
        .flat_map(|it| FAULTS.map(|fault| (*it, fault)));
    let cases = cases.filter(|((_, has_relay), fault)| *has_relay || *fault != Fault::RelayDown);
    scope(|scope| {
        let run = |((nat, has_relay), fault)| {
            let name = format!("{fault:?}; NAT of the server: {nat:?}; relay: {has_relay}");
            let thread = std::thread::Builder::new().name(name.clone());
            let run =
                move || Pair::new(nat, has_relay).survive(&[(fault, time)], Duration::from_secs(2));
            (name, thread.spawn_scoped(scope, run).unwrap())
        };
        let running: Vec<_> = cases.map(run).collect();
        running
            .into_iter()
            .map(|(name, it)| (name, it.join().unwrap()))
            .collect()
    })
}

#[test]
fn calls_survive_ten_seconds_of_silence() {
    in_lab(&["iroh-relay"], || {
        each_fault(
            &[(Nat::None, false), (Nat::Symmetric, true)],
            Duration::from_secs(10),
        );
    });
}

#[test]
#[ignore = "needs an idle machine; `just check network` runs it"]
fn calls_continue_soon_after_half_a_minute() {
    in_lab(&["iroh-relay"], || {
        let servers = [
            (Nat::None, false),
            (Nat::None, true),
            (Nat::Symmetric, true),
        ];
        let pauses = each_fault(&servers, Duration::from_secs(30));
        for (name, pause) in &pauses {
            println!("{name}: paused for {pause:?}");
        }
        for (name, pause) in pauses {
            // iroh waits for up to 32 seconds before it tries a relay again that has refused it.
            let allowed = if name.starts_with("RelayDown") {
                65
            } else if name.contains("relay: true")
                && (name.contains("CutOff") || name.contains("OneWay"))
            {
                // iroh has abandoned the direct path, and backs off between attempts to reach the relay.
                37
            } else {
                33
            };
            assert!(pause < Duration::from_secs(allowed), "{name}");
        }
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn calls_survive_random_faults() {
    in_lab(&["iroh-relay"], || {
        let mut seed = Seed::of_this_run();
        scope(|scope| {
            for (nat, has_relay) in [
                (Nat::None, false),
                (Nat::None, true),
                (Nat::Symmetric, true),
            ]
            .repeat(3)
            {
                let faults = [(); 8].map(|()| {
                    let fault = FAULTS[seed.below(FAULTS.len() as u64) as usize];
                    (fault, Duration::from_millis(seed.within(100..30_000)))
                });
                let name = format!("{nat:?}, {has_relay}: {faults:?}");
                let run =
                    move || Pair::new(nat, has_relay).survive(&faults, Duration::from_secs(5));
                std::thread::Builder::new()
                    .name(name)
                    .spawn_scoped(scope, run)
                    .unwrap();
            }
        });
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn a_stream_moves_to_the_relay_and_back() {
    in_lab(&["iroh-relay"], || {
        let pair = Pair::new(Nat::None, true);
        let longest = survive(&pair.client, &pair.ticket, Duration::from_secs(150), |_| {
            sleep(Duration::from_secs(3));
            pair.client.block("meta l4proto udp");
            sleep(Duration::from_secs(40));
            pair.client.heal();
            pair.client.router.run("nft 'add quota lab seen over 100 kbytes; add rule lab passing meta l4proto udp quota name seen'");
            until(
                &pair.client.router,
                "nft -j list quota lab seen | grep -Eo 'used.: [0-9]{6}'",
                "used",
            );
        });
        println!("longest pause: {longest:?}");
        assert!(longest < Duration::from_secs(20));
    });
}

#[test]
fn a_restarted_server_is_used_although_its_connection_is_open() {
    in_lab(&["iroh-relay"], || {
        let check = |nat, has_relay| {
            let pair = Pair::new(nat, has_relay);
            // As on most hosts, a closed port does not answer.
            pair.server.block("meta l4proto icmp");
            let watch = pair.client.start(&format!("roamer watch {}", pair.ticket));
            let hanging = pair.client.start(&format!("roamer hang {}", pair.ticket));
            assert_eq!([watch.line(), pair.serving.line()], ["up", "hanging"]);
            drop(pair.serving);
            assert_eq!(watch.line(), "down");
            let _server = serve(&pair.server, pair.relay.as_ref().map_or("", |it| &it.url));
            let since = Instant::now();
            assert_eq!(watch.line(), "up");
            println!("{nat:?}, {has_relay}: used after {:?}", since.elapsed());
            assert!(hanging.line().contains("UNAVAILABLE"));
            println!(
                "{nat:?}, {has_relay}: the old call failed after {:?}",
                since.elapsed()
            );
            // The connection would time out after 75 seconds.
            assert!(since.elapsed() < Duration::from_secs(40));
        };
        scope(|scope| {
            scope.spawn(|| check(Nat::None, false));
            scope.spawn(|| check(Nat::None, true));
            scope.spawn(|| check(Nat::Symmetric, true));
        });
    });
}

#[test]
fn a_first_call_waits_for_an_outage_but_not_for_a_closed_port() {
    in_lab(&["blixard", "iroh-relay"], || {
        let check = |nat, has_relay, fault| {
            let mut pair = Pair::new(nat, has_relay);
            // A single handshake would send its last packet after 15 seconds.
            let outage = Duration::from_secs(match fault {
                Fault::RelayDown => 6,
                _ if has_relay => 10,
                _ => 17,
            });
            let calls = format!("sh -c 'sleep 1; exec roamer last {} 200'", pair.ticket);
            let calls = pair.client.start(&calls);
            pair.apply(fault, outage, &calls);
            assert_eq!([calls.line(), calls.line()], ["calling", "over"]);
        };
        scope(|scope| {
            for fault in [Fault::ClientCutOff, Fault::ServerPaused] {
                scope.spawn(move || check(Nat::None, false, fault));
                scope.spawn(move || check(Nat::None, true, fault));
                scope.spawn(move || check(Nat::Symmetric, true, fault));
            }
            scope.spawn(move || check(Nat::Symmetric, true, Fault::RelayDown));
            let pair = Pair::new(Nat::None, false);
            drop(pair.serving);
            let (_, text) = pair
                .client
                .attempt(&format!("blixard list {}", pair.ticket));
            assert!(text.contains("within 5 seconds"), "{text}");
        });
    });
}

#[test]
#[ignore = "needs an idle machine; `just check network` runs it"]
fn a_waiting_call_bypasses_a_dead_relay() {
    let check = |is_killed| {
        let mut pair = Pair::new(Nat::None, true);
        let calls = pair
            .client
            .start(&format!("roamer wait {} 36000", pair.ticket));
        assert_eq!(calls.line(), "calling");
        let began = Instant::now();
        sleep(Duration::from_secs(8));
        pair.client.block("");
        if is_killed {
            pair.relay = None;
        }
        sleep(Duration::from_secs(22));
        pair.client.heal();
        if !is_killed {
            pair.client.block("meta l4proto tcp");
        }
        assert_eq!(calls.line(), "Ok(())");
        assert!(began.elapsed() < Duration::from_secs(46), "{is_killed}");
    };
    in_lab(&["iroh-relay"], || {
        scope(|scope| {
            scope.spawn(|| check(true));
            check(false);
        });
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn calls_survive_an_outage_without_their_relay() {
    in_lab(&["iroh-relay"], || {
        let mut pair = Pair::new(Nat::None, true);
        let (client, ticket) = (pair.client.clone(), pair.ticket.clone());
        let longest = survive(&client, &ticket, Duration::from_secs(26), |calls| {
            sleep(Duration::from_secs(3));
            pair.relay = None;
            // Longer than iroh keeps a silent direct path.
            pair.apply(Fault::ClientCutOff, Duration::from_secs(20), calls);
        });
        println!("longest pause: {longest:?}");
    });
}
