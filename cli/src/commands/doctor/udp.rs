//! Explains why a UDP address does not answer a handshake.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use tokio::{net::UdpSocket, time::timeout};

/// Returns the cause and the remedy.
pub(super) async fn silence(address: SocketAddr) -> String {
    let needed = MIN_DATAGRAM_BYTES + if address.is_ipv4() { 28 } else { 48 };
    let remedy = format!("QUIC needs an MTU of {needed} bytes; raise it, or use a relay or gRPC");
    match tokio::join!(
        probe(address, SMALL_BYTES),
        probe(address, MIN_DATAGRAM_BYTES)
    ) {
        (_, Ok((_, Some(mtu)))) if mtu < needed => {
            format!("the path has an MTU of {mtu} bytes, but {remedy}")
        }
        (Ok((true, _)), Ok((false, _))) => {
            format!("only small packets reach the server, but {remedy}")
        }
        _ => format!(
            "no answer without a relay; the server is down, behind NAT or in another network, or a firewall drops UDP to this port, \
             or its packets of {needed} bytes"
        ),
    }
}

/// Returns whether a packet of this size is answered, and the MTU that routers have reported.
///
/// The packet has a reserved version of QUIC, to which a server responds with its own (RFC 9000, section 6).
async fn probe(address: SocketAddr, bytes: usize) -> io::Result<(bool, Option<usize>)> {
    let any = if address.is_ipv4() {
        IpAddr::from([0; 4])
    } else {
        IpAddr::from([0; 16])
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    // A long header, the version, and two connection ids of eight bytes.
    let mut packet = vec![8; bytes];
    packet[..5].copy_from_slice(&[0xc0, 0x1a, 0x2a, 0x3a, 0x4a]);
    let mut is_answered = false;
    for _ in 0..3 {
        // The report of a router fails the next operation.
        let _ = socket.send(&packet).await;
        is_answered |= matches!(
            timeout(Duration::from_millis(400), socket.recv(&mut [0; 256])).await,
            Ok(Ok(_))
        );
    }
    #[cfg(target_os = "linux")]
    let mtu = if address.is_ipv4() {
        rustix::net::sockopt::ip_mtu(&socket)
    } else {
        rustix::net::sockopt::ipv6_mtu(&socket)
    }
    .ok();
    #[cfg(not(target_os = "linux"))]
    let mtu: Option<u32> = None;
    Ok((is_answered, mtu.map(|it| it as usize)))
}

const MIN_DATAGRAM_BYTES: usize = 1200;

const SMALL_BYTES: usize = 100;
