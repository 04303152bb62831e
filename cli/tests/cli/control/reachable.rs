//! Another host reaches a Linux guest: on a bridge, and through a port on a chosen address.

use blixard_harness::{lab, net::soon, tools::find};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::site::{CREATE, Site};

#[tokio::test]
async fn a_connection_to_a_guest_survives_its_moves() {
    let Some(linux) = find("GUEST_LINUX", "guest-linux") else {
        return;
    };
    let Some(mut site) = Site::new(2).await else {
        return;
    };
    lab::run("ip link add lan up type bridge; ip address add 10.43.0.1/24 dev lan");
    let connect = |id: u64| {
        lab::run(&format!(
            "ip link add lan{id} master lan up type veth peer eth1 netns h{id}
            ip -n h{id} link add br0 up type bridge; ip -n h{id} link set eth1 master br0 up"
        ))
    };
    connect(1);
    site.says(&format!("{CREATE} web --bridge br0"), 1, "vm.bridges")
        .await;
    site.says(
        &format!("{CREATE} web --port 0.0.0.0:8007:7"),
        1,
        "vm.port_addresses",
    )
    .await;
    for id in 1..=2 {
        let allow = format!(
            r#"sed -i '/^\[vm]/a bridges = ["br0"]\nport_addresses = ["10.42.{id}.2"]' node.toml"#
        );
        site.restart(id, &format!("{allow} && cp {}/* images", linux.display()))
            .await;
    }
    let guest = "--kernel vmlinuz --initrd initrd --memory 256M --append 'console=ttyS0 quiet mitigations=off nokaslr cryptomgr.notests'";
    site.until(&format!(
        "blixard vm create web --bridge br0 {guest} --start"
    ))
    .await;
    let mac = async |name: &str| {
        site.json(&format!("blixard vm show {name}")).await["hardware"]["macAddress"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let own = mac("web").await;
    let mut stream = echo_server(&site, "10.43.0.9/24", "10.43.0.1", "10.43.0.9:7").await;
    site.ok(&format!("ip neighbour | grep {own}")).await;
    site.says(
        "vm move web 2",
        1,
        "cannot move to node 2: the host of the node has no bridge br0",
    )
    .await;
    connect(2);
    for to in [2, 1] {
        site.ok(&format!("blixard vm move web {to}")).await;
        check_echo(&mut stream).await;
        site.ok(&format!("! ip -n h{} link | grep bx", 3 - to))
            .await;
    }

    site.ok("blixard node backup b.tar && blixard vm delete web --force")
        .await;
    site.until("blixard vm restore web --backup b.tar -n 2")
        .await;
    site.ok("blixard vm restore web --backup b.tar --as copy")
        .await;
    assert!(mac("web").await == own && mac("copy").await != own);

    site.ok("blixard vm edit web --network isolated --add-port 10.42.2.2:8007:7 && blixard vm start web").await;
    echo_server(&site, "10.0.2.15/24", "10.0.2.2", "10.42.2.2:8007").await;
    site.says("vm move web 1", 1, "vm.port_addresses").await;
}

/// Starts a server in the guest, and connects to it.
async fn echo_server(site: &Site, address: &str, router: &str, target: &str) -> TcpStream {
    site.until("blixard vm logs web | grep -a READY >/dev/null")
        .await;
    let mut console = site.spawn("blixard vm console web");
    let script = format!(
        "ip link set eth0 up; ip address add {address} dev eth0; ip route add default via {router}; nc -ll -p 7 -e cat &\n\
        until netstat -ltn | grep -q :7; do sleep 1; done; echo UP$?\n"
    );
    console
        .child
        .stdin
        .as_mut()
        .unwrap()
        .write_all(script.as_bytes())
        .await
        .unwrap();
    while !console.line().await.contains("UP0") {}
    let mut stream = soon(TcpStream::connect(target)).await.unwrap();
    check_echo(&mut stream).await;
    stream
}

async fn check_echo(stream: &mut TcpStream) {
    stream.write_u64(42).await.unwrap();
    assert_eq!(soon(stream.read_u64()).await.unwrap(), 42);
}
