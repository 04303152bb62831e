//! Keeps a guest with NAT away from the loopback interface of its node.
//!
//! QEMU's NAT connects to `127.0.0.1` for a guest that calls its router, and has no option against
//! that. The frames of the guest therefore pass through a pair of sockets, on which the kernel runs
//! a filter. No process of the node takes part, so the network works while the daemon is down.
//!
//! ```text
//! network card -- socket ==filter==> socket -- hub -- NAT
//! ```

use std::{io, os::fd::OwnedFd};

use command_fds::FdMapping;
use socket2::{Domain, SockFilter, Socket, Type};

/// Options of QEMU that connect the NAT `net0` to the sockets. The card belongs to [`CARD`].
pub(super) const OPTIONS: [&str; 4] = [
    "socket,id=card,fd=3",
    "socket,id=filtered,fd=4",
    "hubport,id=port0,hubid=0,netdev=filtered",
    "hubport,id=port1,hubid=0,netdev=net0",
];
pub(super) const CARD: &str = "card";

/// Creates the sockets that the process of QEMU inherits.
pub(super) fn sockets() -> io::Result<Vec<FdMapping>> {
    let (card, filtered) = Socket::pair(Domain::UNIX, Type::DGRAM, None)?;
    filtered.attach_filter(&filter())?;
    let inherit = |socket, child_fd| FdMapping {
        parent_fd: OwnedFd::from(socket),
        child_fd,
    };
    Ok(vec![inherit(card, 3), inherit(filtered, 4)])
}

/// A line of a program in classic BPF. See `Documentation/networking/filter.rst` of Linux.
#[derive(Clone, Copy)]
enum Line {
    Label(&'static str),
    /// An instruction and its operand.
    Do(u16, u32),
    /// Continues at the label if the test of the accumulator is true.
    If(u16, u32, &'static str),
    /// Continues at the label if the test is false.
    Unless(u16, u32, &'static str),
}

/// Returns the filter for Ethernet frames. A frame that is too short for a field is dropped.
fn filter() -> Vec<SockFilter> {
    use Line::{Do, If, Label, Unless};
    let program = [
        Do(HALF, 12),
        If(EQUAL, 0x86dd, "ipv6"),
        Unless(EQUAL, 0x0800, "pass"),
        // IPv4: the destination.
        Do(BYTE, 30),
        If(EQUAL, 0, "drop"),
        If(EQUAL, 127, "drop"),
        Do(WORD, 30),
        If(EQUAL, u32::MAX, "router"),
        Do(AND, 0xffff_ff00),
        Unless(EQUAL, 0x0a00_0200, "pass"),
        // The NAT takes these addresses for the node. Only the first fragment has ports and flags,
        // and a later one could overwrite them.
        Label("router"),
        Do(HALF, 20),
        If(ANY_BIT, 0x3fff, "drop"),
        Do(HEADER_LENGTH, 14),
        Do(WORD, 30),
        Unless(EQUAL, 0x0a00_0203, "protocol"),
        Do(HALF_AFTER_HEADER, 16),
        If(EQUAL, DNS, "pass"),
        Label("protocol"),
        Do(BYTE, 23),
        If(EQUAL, 6, "tcp"),
        If(EQUAL, 17, "udp"),
        Unless(EQUAL, 1, "drop"),
        // The router answers a ping itself.
        Do(WORD, 30),
        If(EQUAL, 0x0a00_0202, "pass"),
        Do(RETURN, 0),
        Label("udp"),
        Do(HALF_AFTER_HEADER, 16),
        Unless(EQUAL, DHCP, "drop"),
        Do(WORD, 30),
        If(EQUAL, 0x0a00_0202, "pass"),
        If(EQUAL, u32::MAX, "pass"),
        Do(RETURN, 0),
        // The guest may answer on forwarded ports. A segment with ACK or RST opens no connection.
        Label("tcp"),
        Do(BYTE_AFTER_HEADER, 27),
        If(ANY_BIT, 0x14, "pass"),
        Do(RETURN, 0),
        Label("ipv6"),
        Do(BYTE, 20),
        If(EQUAL, 58, "pass"),
        // The loopback address, the unspecified one, those of IPv4, and multicast.
        Do(BYTE, 38),
        If(EQUAL, 0, "drop"),
        If(EQUAL, 0xff, "drop"),
        Do(WORD, 38),
        Unless(EQUAL, 0xfec0_0000, "pass"),
        Do(WORD, 46),
        Unless(EQUAL, 0, "drop"),
        Do(WORD, 50),
        Unless(EQUAL, 3, "drop"),
        Do(HALF, 56),
        If(EQUAL, DNS, "pass"),
        Label("drop"),
        Do(RETURN, 0),
        Label("pass"),
        Do(RETURN, u32::MAX),
    ];
    let instruction = |(at, line): (usize, &Line)| {
        let distance = |label| {
            let skipped = program[at + 1..]
                .iter()
                .take_while(|it| !matches!(it, Label(it) if *it == label));
            skipped.filter(|it| !matches!(it, Label(_))).count() as u8
        };
        Some(match *line {
            Label(_) => return None,
            Do(code, operand) => SockFilter::new(code, 0, 0, operand),
            If(test, operand, label) => SockFilter::new(test, distance(label), 0, operand),
            Unless(test, operand, label) => SockFilter::new(test, 0, distance(label), operand),
        })
    };
    program.iter().enumerate().filter_map(instruction).collect()
}

// Instructions that load the accumulator from the frame.
const WORD: u16 = 0x20;
const HALF: u16 = 0x28;
const BYTE: u16 = 0x30;
/// Loads the length of an IPv4 header, which the next two instructions add to their position.
const HEADER_LENGTH: u16 = 0xb1;
const HALF_AFTER_HEADER: u16 = 0x48;
const BYTE_AFTER_HEADER: u16 = 0x50;
const AND: u16 = 0x54;
const EQUAL: u16 = 0x15;
const ANY_BIT: u16 = 0x45;
/// Ends the program with the number of bytes that pass.
const RETURN: u16 = 0x06;

const DNS: u32 = 53;
const DHCP: u32 = 67;

#[cfg(test)]
mod tests {
    use std::{net::IpAddr, os::unix::net::UnixDatagram};

    use super::*;

    const TCP: u8 = 6;
    const UDP: u8 = 17;

    /// Returns a frame that opens a connection, unless `flags` say otherwise.
    fn frame(to: &str, protocol: u8, port: u16, flags: u8) -> Vec<u8> {
        let mut frame = vec![0; 12];
        match to.parse().unwrap() {
            IpAddr::V4(to) => frame.extend(
                [
                    &[
                        8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, protocol, 0, 0, 10, 0, 2, 15,
                    ][..],
                    &to.octets(),
                ]
                .concat(),
            ),
            IpAddr::V6(to) => frame.extend(
                [
                    &[0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, protocol, 64][..],
                    &[1; 16],
                    &to.octets(),
                ]
                .concat(),
            ),
        }
        frame.extend([&[4, 0][..], &port.to_be_bytes(), &[0; 9], &[flags], &[0; 6]].concat());
        frame
    }

    fn passes(frame: &[u8]) -> bool {
        let mut ends = sockets()
            .unwrap()
            .into_iter()
            .map(|it| UnixDatagram::from(it.parent_fd));
        let (card, filtered) = (ends.next().unwrap(), ends.next().unwrap());
        filtered.set_nonblocking(true).unwrap();
        card.send(frame).unwrap();
        filtered
            .recv(&mut [0; 128])
            .is_ok_and(|it| it == frame.len())
    }

    #[test]
    fn no_address_of_the_loopback_interface_is_reached() {
        let closed = [
            "10.0.2.2",
            "10.0.2.3",
            "10.0.2.77",
            "10.0.2.255",
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "255.255.255.255",
            "::1",
            "::",
            "::ffff:127.0.0.1",
            "fec0::2",
            "fec0::3",
            "ff02::1",
        ];
        for protocol in [TCP, UDP] {
            for to in closed {
                assert!(!passes(&frame(to, protocol, 7401, 2)), "{to}");
                assert_eq!(
                    passes(&frame(to, protocol, 53, 2)),
                    to.ends_with('3'),
                    "{to}"
                );
            }
            for to in ["192.0.2.1", "10.0.3.2", "2001:db8::1"] {
                assert!(passes(&frame(to, protocol, 7401, 2)), "{to}");
            }
        }
        let mut fragment = frame("10.0.2.2", TCP, 7401, 0x10);
        fragment[21] = 1;
        assert!(!passes(&fragment));
    }

    #[test]
    fn dhcp_pings_and_forwarded_ports_work() {
        for (to, protocol, port, flags) in [
            ("255.255.255.255", UDP, 67, 0),
            ("10.0.2.2", UDP, 67, 0),
            ("10.0.2.2", 1, 0, 0),
            ("10.0.2.2", TCP, 40000, 0x12),
            ("ff02::2", 58, 0, 0),
        ] {
            assert!(passes(&frame(to, protocol, port, flags)), "{to} {protocol}");
        }
    }
}
