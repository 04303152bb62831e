//! Distinguishes a peer that was killed from one that is paused or unreachable. Both are silent.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use crate::platform::{limit_to_one_hop, sleep};

/// Interval and number of the probes. Linux reports a closed port once a second, and the packets of
/// QUIC compete for that report.
const INTERVAL: Duration = Duration::from_millis(50);
pub(super) const PROBES: u32 = 16;

/// Number of intervals for an answer, which suffice for a round trip of over a second.
const ANSWER_POLLS: u32 = 24;

/// Returns whether the host at `address` reports that no process has opened this port, which is the case after the process was killed.
///
/// Routers and their firewalls answer in the same way for a live process, so the probes cannot pass a
/// router. A live process ignores their byte, because no QUIC packet begins with it.
pub(super) async fn is_closed(address: SocketAddr, probes: u32) -> bool {
    let answer = probe(address, probes, true).await;
    matches!(answer, Err(error) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Returns whether the port is closed or has no route. An attempt to connect over TCP would then fail.
pub(super) async fn is_refused(address: SocketAddr) -> bool {
    probe(address, PROBES, false).await.is_err()
}

/// Returns whether a server answers an unknown version of QUIC, for which it keeps no state (RFC 9000, section 6).
///
/// # Errors
/// Fails if a host or a firewall rejects the packet.
pub(super) async fn speaks_quic(address: SocketAddr) -> io::Result<bool> {
    let socket = connected(address)?;
    // A long header with a reserved version and a connection id of eight bytes.
    let mut packet = [0; 1200];
    packet[..6].copy_from_slice(&[0xc0, 0x0a, 0x0a, 0x0a, 0x0a, 8]);
    socket.send(&packet)?;
    for _ in 0..ANSWER_POLLS {
        sleep(INTERVAL).await;
        match socket.recv(&mut packet) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            answer => return answer.map(|_| true),
        }
    }
    Ok(false)
}

async fn probe(address: SocketAddr, probes: u32, is_neighbour: bool) -> io::Result<()> {
    // The operating system reports errors from the network, such as "port unreachable", only on connected sockets.
    let socket = connected(address)?;
    if is_neighbour {
        limit_to_one_hop(&socket)?;
    }
    for _ in 0..probes {
        socket.send(&[0])?;
        socket.take_error()?.map_or(Ok(()), Err)?;
        sleep(INTERVAL * PROBES / probes).await;
        socket.take_error()?.map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn connected(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    Ok(socket)
}

/// Returns whether the address belongs to this machine. It sends no packet.
pub(super) fn is_own(address: SocketAddr) -> bool {
    let source = || connected(address).and_then(|it| it.local_addr());
    address.ip().is_loopback() || source().is_ok_and(|it| it.ip() == address.ip())
}

/// Returns whether the address is not routed on the internet.
pub(super) fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            address.is_loopback() || address.is_private() || address.is_link_local()
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_is_closed_when_its_socket_is_gone() {
        for loopback in [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ] {
            // The machine may not support IPv6.
            let Ok(socket) = UdpSocket::bind((loopback, 0)) else {
                continue;
            };
            let address = socket.local_addr().expect("it is bound");
            assert!(!is_closed(address, PROBES).await);
            drop(socket);
            assert!(is_closed(address, PROBES).await);
        }
    }

    #[test]
    fn private_addresses_are_local() {
        for (address, local) in [
            ("127.0.0.1", true),
            ("10.1.2.3", true),
            ("192.168.0.7", true),
            ("::ffff:192.168.0.7", true),
            ("fd00::1", true),
            ("fe80::1", true),
            ("192.0.2.1", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(
                is_local(address.parse().expect("an address")),
                local,
                "{address}"
            );
        }
    }
}
