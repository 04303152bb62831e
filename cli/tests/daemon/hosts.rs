//! Nodes on hosts of their own, whose folders were copied there. Addresses of the loopback interface stand for the hosts.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::{TcpListener, UdpSocket},
    process::{self, Child, Command, Stdio},
    time::Duration,
};

use blixard_harness::folder::Folder;
use blixard_node::{
    admin::{
        init::{Host, Options, create},
        status::{self, Admin},
    },
    layout::Layout,
    store::kv::{Kv as _, KvClient},
};
use blixard_raft_transport::{Member, Network, RaftMessage, Transport, TransportConfig};
use blixard_rpc::{
    Context,
    runner::Mode,
    transport::grpc::{ClientTls, GrpcConnector},
};

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a port that is free on these addresses, with the next one for metrics.
fn free_port(addresses: &[&str]) -> u16 {
    let is_free = |port: u16| {
        addresses.iter().all(|address| {
            UdpSocket::bind((*address, port)).is_ok()
                && TcpListener::bind((*address, port)).is_ok()
                && TcpListener::bind((*address, port + 1)).is_ok()
        })
    };
    // The tests of proxies use the ports below these, and Linux those above for outgoing connections.
    let mut ports = (30_000..32_000)
        .step_by(2)
        .skip(process::id() as usize % 500);
    ports.find(|port| is_free(*port)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_run_in_copied_folders_and_explain_wrong_names() {
    let (folder, copies) = (Folder::new("hosts"), Folder::new("hosts-copies"));
    let addresses = ["127.0.0.1", "127.0.0.2"];
    let mut options = Options::new(folder.path());
    options.hosts = ["node-1=localhost,127.0.0.1", "node-2=127.0.0.2"]
        .map(|host| host.parse().unwrap())
        .into();
    options.port = free_port(&addresses);
    create(&options).unwrap();
    let twice = create(&options).unwrap_err().to_string();
    assert!(twice.contains("has a cluster already"), "{twice}");

    let mut nodes = Vec::new();
    for id in 1..=2 {
        let own = copies.path().join(id.to_string());
        fs::rename(folder.path().join(format!("node-{id}")), &own).unwrap();
        let mut node = Command::new(crate::BLIXARD);
        node.args(["node", "run", "node.toml"]).current_dir(own);
        let mut node = Running(node.stdout(Stdio::piped()).spawn().unwrap());
        let mut line = String::new();
        let output = node.0.stdout.take().unwrap();
        BufReader::new(output).read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "node {id} has not started");
        nodes.push(node);
    }
    let admin = folder.path().join("admin");
    status::begin(&admin).await.unwrap();
    let channels = Admin::of(&admin).await.unwrap().channels;
    let store = KvClient::new(channels[&1].clone());
    let cx = Context::with_deadline(Duration::from_secs(30));
    store.put(&cx, "a".into(), "b".into()).await.unwrap();

    // A member that dials node 2 by a name that is not in its certificate.
    let layout = Layout::open(&admin).unwrap();
    let [authority, certificate, key] = layout.client_certificates().unwrap();
    let tls = ClientTls::mutual(&authority, &certificate, &key).unwrap();
    let network = Network::new().grpc(GrpcConnector::new().tls(tls));
    let mut config = TransportConfig::new("demo", 3);
    config.mode = Mode::Grpc;
    config.snapshot.directory = folder.path().join("incoming");
    let transport = Transport::new(config, network.clone()).unwrap();
    let two = &layout.members[1];
    let wrong = format!("https://node-3:{}", options.port).parse().unwrap();
    let member = Member::new(2).key(*two.key.as_bytes());
    let member = member.grpc(blixard_rpc::transport::grpc::GrpcPeer::at(wrong, two.grpc));
    transport.set_member(member.clone()).unwrap();
    let peer = transport.peer(2).unwrap();
    let refused = peer.vote(RaftMessage::new(1, "x"), Duration::from_secs(10));
    let refused = refused.await.unwrap_err().to_string();
    let reason = network.refusal(&member).unwrap();
    let health = format!("{:?}", transport.condition());
    for says in [
        "for node-2, 127.0.0.2",
        "not for node-3",
        "issue a certificate",
    ] {
        assert!(health.contains(says), "{health}");
        assert!(refused.contains(says), "{refused}");
        assert!(reason.contains(says), "{reason}");
    }
}

#[test]
fn invalid_hosts_are_refused() {
    for (host, says) in [
        ("10.0.0.1", "node-ID=HOST"),
        ("one=10.0.0.1", "\"one\" is not a node"),
        ("node-0=10.0.0.1", "is not a node"),
        ("node-01=10.0.0.1", "is not a node"),
        ("node-1=", "\"\" is neither"),
        ("node-1=10.0.0", "\"10.0.0\" is neither"),
        ("node-1=0.0.0.0", "is neither"),
        ("node-1=10.0.0.1:80", "is neither"),
        ("node-1=a b", "is neither"),
        ("node-1=https://a", "is neither"),
    ] {
        let error = host.parse::<Host>().unwrap_err();
        assert!(error.contains(says), "{error}");
    }
    let folder = Folder::new("invalid-hosts");
    for (hosts, port, says) in [
        (["node-1=10.0.0.1", "node-1=10.0.0.2"], 1, "listed twice"),
        (
            ["node-1=10.0.0.1", "node-2=10.0.0.1"],
            1,
            "another node has this address",
        ),
        (["node-1=a", "node-2=b"], 0, "allowed are 1 to 65534"),
        (["node-1=a", "node-2=b"], u16::MAX, "allowed are 1 to 65534"),
    ] {
        let mut options = Options::new(folder.path());
        options.hosts = hosts.map(|host| host.parse().unwrap()).into();
        options.port = port;
        let error = create(&options).unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
    // Nodes without a known address for iroh.
    let mut options = Options::new(folder.path());
    options.hosts = ["node-1=one.example", "node-2=2001:db8::2"]
        .map(|it| it.parse().unwrap())
        .into();
    create(&options).unwrap();
    let layout = Layout::open(&folder.path().join("admin")).unwrap();
    let urls: Vec<_> = layout.members.iter().map(|it| layout.url(it)).collect();
    assert_eq!(
        urls,
        ["https://one.example:7400", "https://[2001:db8::2]:7400"]
    );
}
