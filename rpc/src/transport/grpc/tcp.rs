//! [`Tcp`]: lets the operating system probe a peer, and asks it how long the peer has been silent.
//!
//! The probes of TCP work with every server, while gRPC servers permit few pings.

use std::{any::Any, net::SocketAddr, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::platform::Socket;

/// Identifies a connection.
pub(crate) enum Tcp {
    /// The local and the remote address, and the time before the first probe.
    System(SocketAddr, SocketAddr, Duration),
    Simulated(Socket),
}

/// Time without any packet from the peer's host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TcpSilence {
    pub(crate) length: Duration,
    /// The part that unanswered packets have proved, if there are any. TCP waits up to two minutes between
    /// retransmissions, and an outage may have ended since the last one.
    pub(crate) proved: Option<Duration>,
}

impl Tcp {
    /// Makes a stream survive a silence of this length, if it uses TCP. The first probe follows after
    /// `idle` intervals of up to five seconds.
    pub(crate) fn watch(io: &dyn Any, limit: Duration, idle: u32) -> Option<Self> {
        if let Some(socket) = Socket::of(io) {
            socket.set_timeout(limit.saturating_add(MAX_BACKOFF));
            return Some(Self::Simulated(socket));
        }
        let stream = io.downcast_ref::<TcpStream>()?;
        let (socket, limit) = (SockRef::from(stream), limit.min(MAX_LIMIT));
        let mut seconds = (limit.as_secs() / 8).clamp(1, 5);
        if !cfg!(any(target_os = "android", target_os = "linux")) {
            // Only the number of probes sets the limit there.
            seconds = seconds.max(limit.as_secs().div_ceil(MAX_PROBES));
        }
        let (interval, probes) = (
            Duration::from_secs(seconds),
            (limit.as_secs() / seconds + 1).min(MAX_PROBES),
        );
        // Without these options, calls still end at their deadlines.
        let _ = socket.set_tcp_keepalive(
            &TcpKeepalive::new()
                .with_time(interval * idle)
                .with_interval(interval)
                .with_retries(probes as u32),
        );
        #[cfg(any(target_os = "android", target_os = "linux"))]
        let _ = socket.set_tcp_user_timeout(Some(limit + limit.min(MAX_BACKOFF) + interval * idle));
        Some(Self::System(
            stream.local_addr().ok()?,
            stream.peer_addr().ok()?,
            interval * idle,
        ))
    }

    /// Returns `None` if the system does not tell.
    pub(crate) fn silence(&self) -> Option<TcpSilence> {
        match self {
            Self::System(local, remote, idle) => {
                let info = tcp_info(*local, *remote)?;
                let ago = |at: usize| {
                    Some(Duration::from_millis(
                        u32::from_ne_bytes(*info.get(at..)?.first_chunk()?).into(),
                    ))
                };
                // `tcpi_last_data_sent`, `tcpi_last_data_recv` and `tcpi_last_ack_recv`.
                let (sent, length) = (ago(44)?, ago(52)?.min(ago(56)?));
                // `tcpi_retransmits` and `tcpi_probes`.
                let unproved = match (info[2], info[3]) {
                    (0, 0) => None,
                    (0, _) => Some(*idle),
                    _ => Some(sent),
                };
                Some(TcpSilence {
                    length,
                    proved: unproved.map(|it| length.saturating_sub(it)),
                })
            }
            Self::Simulated(socket) => {
                let length = socket.silence();
                Some(TcpSilence {
                    length,
                    proved: length.checked_sub(Duration::from_secs(2)),
                })
            }
        }
    }
}

/// Returns the `struct tcp_info` of a connection, through sock_diag(7). `getsockopt` would need `unsafe`.
///
/// ```text
/// request:  nlmsghdr (16) | inet_diag_req_v2 (8) | ports (4) | addresses (32) | interface (4) | cookie (8)
/// response: nlmsghdr (16) | inet_diag_msg (72) | attributes: length (2), type (2), value, padded to 4
/// ```
#[cfg(target_os = "linux")]
fn tcp_info(local: SocketAddr, remote: SocketAddr) -> Option<Vec<u8>> {
    use std::io::Read as _;

    use socket2::{Domain, Socket, Type};

    const AF_NETLINK: i32 = 16;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1_u16.to_ne_bytes();
    const IPPROTO_TCP: u8 = 6;
    const INET_DIAG_INFO: u16 = 2;

    let [(from, _), (to, interface)] = [local, remote].map(|address| match address {
        SocketAddr::V4(it) => (u128::from(it.ip().to_bits()) << 96, 0),
        SocketAddr::V6(it) => (it.ip().to_bits(), it.scope_id()),
    });
    let family = i32::from(Domain::for_address(local)) as u8;
    let ports = [local, remote].map(|it| it.port().to_be_bytes()).concat();
    let request: [&[u8]; _] = [
        &72_u32.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST,
        &[0; 8],
        &[family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0],
        &[0xff; 4],
        &ports,
        &from.to_be_bytes(),
        &to.to_be_bytes(),
        &interface.to_ne_bytes(),
        &[0xff; 8],
    ];
    let mut socket = Socket::new(
        AF_NETLINK.into(),
        Type::DGRAM.nonblocking(),
        Some(NETLINK_SOCK_DIAG.into()),
    )
    .ok()?;
    // The kernel answers within this call.
    socket.send(&request.concat()).ok()?;
    let mut response = [0; 2048];
    let bytes = socket.read(&mut response).ok()?;
    // For a connection that has ended, the kernel describes the listener.
    if response[4..6] != SOCK_DIAG_BY_FAMILY || response[20..24] != ports {
        return None;
    }
    let mut rest = response.get(88..bytes)?;
    loop {
        let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let value = rest.get(4..length)?;
        if rest[2..4] == INET_DIAG_INFO.to_ne_bytes() {
            return Some(value.to_vec());
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

#[cfg(not(target_os = "linux"))]
const fn tcp_info(_: SocketAddr, _: SocketAddr) -> Option<Vec<u8>> {
    None
}

/// Longest time between retransmissions.
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// The options of a socket take no larger values.
const MAX_LIMIT: Duration = Duration::from_secs(20 * 24 * 3600);
const MAX_PROBES: u64 = 127;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_system_probes_a_peer_and_reports_its_silence() {
        for (listen, dial) in [
            ("127.0.0.1", "127.0.0.1"),
            ("::1", "::1"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
        ] {
            // The machine may not support IPv6.
            let Ok(listener) = tokio::net::TcpListener::bind((listen, 0)).await else {
                continue;
            };
            let _client = TcpStream::connect((dial, listener.local_addr().unwrap().port()))
                .await
                .unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let tcp = Tcp::watch(&stream, Duration::MAX, 100).unwrap();
            assert!(SockRef::from(&stream).keepalive().unwrap());
            tokio::time::sleep(Duration::from_millis(100)).await;
            let silence = tcp.silence().unwrap();
            assert!(
                (50..60_000).contains(&silence.length.as_millis()) && silence.proved.is_none(),
                "{silence:?}"
            );
        }
    }
}
