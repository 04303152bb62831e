//! Agents behind NAT, groups whose members are killed, and servers that clients find by their key.

use std::{
    fs,
    net::UdpSocket,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread::sleep,
    time::{Duration, Instant},
};

use blixard_harness::{
    lab::{self, Nat, Process, Site, wire::Link},
    lasting::{Handler, Lasting as _, LastingClient},
    net::soon,
    tools,
};
use blixard_rpc::{
    CallOptions, Group, block_on, connect,
    discovery::discover,
    serve,
    setup::Connecting,
    transport::iroh::{
        SecretKey,
        address_lookup::{AddrFilter, DnsAddressLookup, PkarrPublisher, PkarrResolver},
    },
};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::join_all};
use iroh::dns::DnsResolver;

use super::programs::{self, in_lab, until};

/// Reads lines until all `parts` have appeared, and returns the lines.
fn read(process: &Process, parts: &[&str]) -> String {
    let (mut text, began) = (String::new(), Instant::now());
    while !parts.iter().all(|part| text.contains(part)) {
        assert!(began.elapsed().as_secs() < 60, "{parts:?}: {text}");
        text += &(process.line() + "\n");
    }
    text
}

#[test]
fn agents_behind_nat_survive_an_outage_and_return_after_restarts_of_the_hub() {
    in_lab(&["examples/fleet"], || {
        let site = Site::public();
        let mut hub = site.start("fleet hub");
        let ticket = hub.line();
        let agents = [(Nat::Cone, "ash"), (Nat::Symmetric, "birch")].map(|(nat, name)| {
            Site::new(nat, Link::of_millis(20)).start(&format!("fleet agent {ticket} {name}"))
        });
        let complete = [
            r#"["ash", "birch"], 2 answers"#,
            "log of ash",
            "log of birch",
        ];
        read(&hub, &complete);
        read(&agents[0], &["connected directly", "welcome, ash"]);
        site.block("");
        read(&agents[0], &["silent"]);
        read(&hub, &["0 answers"]);
        site.heal();
        assert!(!read(&hub, &complete).contains("has left"));
        for signal in ["TERM", "KILL"] {
            hub.signal(signal);
            until(&site, "echo sockets: $(ss -Huan | wc -l)", "sockets: 0");
            hub = site.start("fleet hub");
            read(&hub, &complete);
        }
    });
}

#[test]
fn a_killed_member_fails_no_idempotent_call() {
    in_lab(&[], || {
        let members = [(); 3].map(|()| programs::serve(&Site::public(), ""));
        block_on(async {
            let group = Group::connect(members.iter().map(|it| &it.1))
                .await
                .unwrap();
            let wait = async |to| LastingClient::new(to).wait(300).await;
            group.call_all(wait).quorum(3).await.unwrap();
            let calls = join_all((0..60).map(|_| wait(group.channel())));
            let (results, ()) = tokio::join!(biased; calls, async { members[0].0.signal("KILL") });
            results.into_iter().for_each(Result::unwrap);
            group.call_all(wait).quorum(2).await.unwrap();
        });
    });
}

async fn answers(connecting: Connecting) {
    let client = LastingClient::new(connecting.lazy().await.unwrap());
    let options = CallOptions::new().deadline(Duration::from_secs(60));
    client
        .with(options.wait_for_server())
        .echo(Bytes::new(), 0)
        .await
        .unwrap();
}

#[test]
fn servers_are_discovered_beside_malformed_announcements() {
    in_lab(&["blixard"], || {
        // This process becomes a neighbour of the host.
        let site = Site::public();
        site.run("ip route del default");
        lab::run(&format!(
            "ip link add near up type veth peer near netns {}
             ip address add 10.9.0.1/24 dev near; ip route add default dev near",
            site.name()
        ));
        site.run("ip link set near up; ip address add 10.9.0.2/24 dev near; ip route add default dev near");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let start = || serve(Handler::router()).allow_everyone().bind("10.9.0.1:0");
        let [trusted, other, hidden] = [start().announce(), start().announce(), start()]
            .map(|it| runtime.block_on(it.spawn()).unwrap());
        let forged = SecretKey::generate().public().to_string();
        let packet = announcement(&forged, "\u{1b}[2J");
        std::thread::spawn(move || {
            let socket = UdpSocket::bind("10.9.0.1:0").unwrap();
            for length in (0..packet.len()).step_by(7).cycle() {
                for packet in [&packet[..length], &packet] {
                    socket.send_to(packet, "224.0.0.251:5353").unwrap();
                }
                sleep(Duration::from_millis(900));
            }
        });
        let listed = until(&site, "blixard discover Lasting", &announced(&trusted));
        assert!(
            listed.contains(&format!("{forged}: its list of services is malformed")),
            "{listed}"
        );
        assert!(!listed.contains(['\u{1b}']) && !listed.contains(&hidden.id().to_string()));
        until(
            &site,
            "blixard discover --json",
            &format!("\"key\":\"{}\"", other.id()),
        );
        runtime.block_on(async {
            let key = trusted.id();
            let mut lists = discover(move |it| it == key).await.unwrap();
            answers(connect(other.id()).local_network()).await;
            let found = soon(lists.next()).await.unwrap();
            assert!(
                found.len() == 1 && found[0].services[0].ends_with(".Lasting"),
                "{found:?}"
            );
            answers(connect(&found[0])).await;
            trusted.shutdown().await;
            assert_eq!(soon(lists.next()).await.unwrap(), []);
        });
    });
}

/// Returns the ticket of a server without its secret, which no announcement contains.
fn announced(server: &blixard_rpc::setup::Serving) -> String {
    use blixard_rpc::transport::iroh::IrohPeer;

    IrohPeer::from(
        server
            .ticket()
            .parse::<IrohPeer>()
            .unwrap()
            .address()
            .clone(),
    )
    .ticket()
}

#[test]
fn servers_are_discovered_beside_a_vpn() {
    in_lab(&["blixard"], || {
        let site = Site::public();
        // The default routes of both hosts lead elsewhere.
        lab::run(&format!(
            "ip link add near up type veth peer near netns {}; ip address add 10.9.0.1/24 dev near
             ip link add vpn up type veth peer far; ip link set far up
             ip address add 10.8.0.1/24 dev vpn; ip route add default dev vpn",
            site.name()
        ));
        site.run("ip link set near up; ip address add 10.9.0.2/24 dev near");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let server = serve(Handler::router()).bind("10.9.0.1:0").announce();
        let server = runtime.block_on(server.spawn()).unwrap();
        until(&site, "blixard discover", &announced(&server));
    });
}

#[test]
fn a_flood_of_announcements_empties_the_cache_and_keeps_the_list() {
    static WARNINGS: AtomicUsize = AtomicUsize::new(0);
    in_lab(&[], || {
        lab::run(
            "ip link add near up type veth peer far; ip link set far up
                  ip address add 10.9.0.1/24 dev near; ip route add default dev near",
        );
        block_on(async {
            let server = serve(Handler::router().allow_everyone())
                .bind("10.9.0.1:0")
                .announce()
                .spawn()
                .await
                .unwrap();
            let (key, (heard, mut hearings)) =
                (server.id(), tokio::sync::mpsc::unbounded_channel());
            let mut lists = discover(move |it| it == key && heard.send(()).is_ok())
                .await
                .unwrap();
            while soon(lists.next()).await.unwrap()[0].services.is_empty() {}
            while hearings.try_recv().is_ok() {}
            let socket = UdpSocket::bind("10.9.0.1:0").unwrap();
            tracing_subscriber::fmt()
                .with_env_filter("blixard_rpc=warn")
                .with_writer(|| {
                    WARNINGS.fetch_add(1, Relaxed);
                    std::io::stderr()
                })
                .init();
            // The flood ends when the server and the client have each warned of a full cache. The
            // library holds the server's answer back while others answer, and for each cached name.
            for number in (0..100_000).take_while(|_| WARNINGS.load(Relaxed) < 2) {
                // These names are no keys, but the library keeps them.
                socket
                    .send_to(
                        &announcement(&format!("{number:08x}"), ""),
                        "224.0.0.251:5353",
                    )
                    .unwrap();
                if number % 10 == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
            assert_eq!(WARNINGS.load(Relaxed), 2);
            // The server is new only to a cache that was emptied.
            soon(hearings.recv()).await.unwrap();
            answers(connect(key).local_network()).await;
            assert!(
                lists
                    .next()
                    .now_or_never()
                    .flatten()
                    .is_none_or(|it| it.len() == 1)
            );
        });
    });
}

/// Returns a response of multicast DNS with the records SRV, TXT and A (RFC 6763).
fn announcement(key: &str, services: &str) -> Vec<u8> {
    let label = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let name = |text: &str| text.split('.').flat_map(label).collect::<Vec<u8>>();
    let record = |owner: &str, kind: u8, data: &[u8]| {
        [
            &name(owner)[..],
            &[0, kind, 0, 1, 0, 0, 0, 0, 0, data.len() as u8],
            data,
        ]
        .concat()
    };
    let key = data_encoding::BASE32_NOPAD.encode(&hex::decode(key).unwrap());
    let instance = format!("{}._blixard._udp.local.", key.to_lowercase());
    [
        vec![0, 0, 0x84, 0, 0, 0, 0, 2, 0, 0, 0, 1],
        record(
            &instance,
            33,
            &[vec![0, 0, 0, 0, 0, 9], name("forged.local.")].concat(),
        ),
        record(&instance, 16, &label(&format!("user-data={services}"))),
        record("forged.local.", 1, &[10, 9, 0, 1]),
    ]
    .concat()
}

#[test]
#[ignore = "building iroh-dns-server takes minutes; `just check network` runs this test"]
fn a_key_is_found_at_an_own_dns_server() {
    let Some(program) = tools::find("IROH_DNS_SERVER", "dns/bin/iroh-dns-server") else {
        return;
    };
    in_lab(&[], || {
        let config = "data_dir = 'dns'\npkarr_put_rate_limit = 'disabled'\nhttp.port = 8080\n\
                      mainline.enabled = false\nmetrics.disabled = true\n\
                      [dns]\nport = 5300\ndefault_ttl = 1\norigins = ['lab.test.', '.']\n\
                      default_soa = 'dns.lab.test admin.lab.test 0 10800 3600 604800 1'";
        fs::write("dns.toml", config).unwrap();
        let site = Site::public();
        let _server = site.start(&format!("{} --config dns.toml", program.display()));
        until(&site, "ss -Htln sport = 8080", "LISTEN");
        let url = || {
            format!("http://{}:8080/pkarr", site.address())
                .parse()
                .unwrap()
        };
        block_on(async {
            let publisher = PkarrPublisher::builder(url()).addr_filter(AddrFilter::unfiltered());
            let server = serve(Handler::router())
                .allow_everyone()
                .address_lookup(publisher)
                .spawn()
                .await
                .unwrap();
            answers(connect(server.id()).address_lookup(PkarrResolver::builder(url()))).await;
            let resolver =
                DnsResolver::with_nameserver(format!("{}:5300", site.address()).parse().unwrap());
            let dns = DnsAddressLookup::builder("lab.test".to_owned()).dns_resolver(resolver);
            answers(connect(server.id()).address_lookup(dns)).await;
        });
    });
}
