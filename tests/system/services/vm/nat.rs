//! Only a guest with NAT reaches other hosts, and no guest reaches the loopback interface of its node.

use std::{fs, io::ErrorKind, net::UdpSocket, process::Command, time::Duration};

use blixard_harness::{lab, tools::installed};
use blixard_services::vm::{Hardware, Network, PortForward, VmSpec};

use crate::vm::node::{Folder, Node, QEMU, Terminal, nano};

#[tokio::test]
async fn only_nat_reaches_other_hosts_and_nothing_the_loopback_interface() {
    if ![QEMU, "cc", "ld"].into_iter().all(installed) || !lab::enter() {
        return;
    }
    lab::run("ip address add 192.0.2.1 dev lo");
    let server = UdpSocket::bind("0.0.0.0:0").unwrap();
    let node = Node::of(Folder::new()).await;
    // The guest replaces the tiny guest in this folder.
    let images = node.folder.0.join("images");
    fs::write(images.join("sender.S"), include_str!("sender.S")).unwrap();
    let build = |to: &str| {
        let script = format!(
            "cc -m32 -DPORT={} {to} -c sender.S && ld -m elf_i386 -N -s -Ttext=0x100000 -o nano.elf sender.o",
            server.local_addr().unwrap().port()
        );
        let built = Command::new("sh")
            .args(["-c", &script])
            .current_dir(&images)
            .output()
            .unwrap();
        assert!(built.status.success(), "{built:?}");
    };
    // QEMU's NAT takes the address of its router for the loopback interface.
    let (outside, router) = (
        "-DTO=192,0,2,1 -DSUM=0xac,0xbd",
        "-DTO=10,0,2,2 -DSUM=0x62,0xbd",
    );

    // An isolated guest has a network card only if a port is forwarded.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = PortForward {
        node_port: free.local_addr().unwrap().port(),
        guest_port: 80,
    };
    drop(free);
    node.create(
        "a",
        VmSpec {
            ports: vec![port],
            ..nano()
        },
    )
    .await;
    assert_eq!(node.hardware("a").await.network, Network::Isolated);
    for (network, ports, to, is_reached) in [
        (Network::Unspecified, vec![port], outside, false),
        (Network::Unspecified, vec![port], router, false),
        (Network::Nat, vec![], outside, true),
        (Network::Nat, vec![], router, false),
        (Network::Unspecified, vec![port], outside, true),
        (Network::Isolated, vec![port], outside, false),
    ] {
        build(to);
        let hardware = Hardware::default().with_network(network);
        node.edit("a", hardware, |it| it.ports = ports)
            .await
            .unwrap();
        node.start("a").await;
        Terminal::of(&node.vms, "a").await.expect("SENT").await;
        node.stop("a").await;
        // QEMU has sent or dropped the datagram before the guest has powered off.
        server
            .set_read_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        let mut buffer = [0; 16];
        let received = server.recv(&mut buffer).map(|bytes| &buffer[..bytes]);
        let expected = if is_reached {
            Ok(&b"ping"[..])
        } else {
            Err(ErrorKind::WouldBlock)
        };
        assert_eq!(
            received.map_err(|it| it.kind()),
            expected,
            "{network:?} {to}"
        );
    }
}
