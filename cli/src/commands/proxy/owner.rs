//! Finds the user at the other end of a TCP connection on this machine.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader},
    net::{IpAddr, SocketAddr},
};

/// Returns the user of this process, if the system also tells the users of TCP sockets.
pub(super) fn own_user() -> Option<u32> {
    #[cfg(target_os = "linux")]
    return File::open(TABLES[0])
        .ok()
        .map(|_| rustix::process::geteuid().as_raw());
    #[cfg(not(target_os = "linux"))]
    None
}

/// Returns the user whose socket at `client` is connected to `server`, or `None` if no process of this machine has such a socket.
pub(super) fn user_of(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let ends = [client, server].map(|end| (end.ip().to_canonical(), end.port()));
    // Linux can skip a line if other sockets close while the table is read.
    let tables = TABLES.iter().cycle().take(TABLES.len() * READINGS);
    tables
        .filter_map(|path| File::open(path).ok())
        .flat_map(|table| BufReader::new(table).lines().map_while(io::Result::ok))
        .find_map(|line| user_in(&line, ends))
}

/// Reads a line with the columns: number, local address, remote address, state, queues, timer, retransmissions, user, probes, inode.
fn user_in(line: &str, ends: [(IpAddr, u16); 2]) -> Option<u32> {
    let mut columns = line.split_ascii_whitespace();
    if parse_address(columns.nth(1)?)? != ends[0] || parse_address(columns.next()?)? != ends[1] {
        return None;
    }
    let (user, inode) = (columns.nth(4)?, columns.nth(1)?);
    // A socket that its process has closed has no inode, and can be listed as a socket of root.
    user.parse().ok().filter(|_| inode != "0")
}

/// Parses an address and a port. The address consists of words of 32 bits in the byte order of the machine.
fn parse_address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let word = |at: usize| {
        let digits = words.get(8 * at..8 * at + 8)?;
        u32::from_str_radix(digits, 16).ok().map(u32::to_ne_bytes)
    };
    let ip = if words.len() == 8 {
        IpAddr::from(word(0)?)
    } else {
        let words = [word(0)?, word(1)?, word(2)?, word(3)?];
        IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?)
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

/// A client with a socket of IPv6 can also connect to an address of IPv4.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

const READINGS: usize = 3;
