//! Uploads with the TCP of Linux over the same links, in real time.
//!
//! A TUN device returns each packet with swapped addresses, which changes no checksum. The port of the
//! receiver identifies the upload.

use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener},
    process::Command,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use socket2::{Domain, Socket, Type};
use tappers::Tun;

use crate::{
    grid::{Case, Figures},
    link::{Counts, Wire, start_of},
};

/// Prints the figures of each case. The process must have a network namespace of its own.
pub(super) fn record(cases: &[Case]) -> io::Result<()> {
    let mut tun = Tun::new()?;
    tun.set_nonblocking(true)?;
    let name = tun.name()?.name().to_string_lossy().into_owned();
    let script = format!(
        "test -z \"$(ip route)\"; ip link set {name} txqueuelen 10000 up; ip address add 10.77.0.1 peer 10.77.0.2 dev {name}
        echo 1 >/proc/sys/net/ipv4/tcp_no_metrics_save"
    );
    if !Command::new("sh")
        .args(["-ec", &script])
        .status()?
        .success()
    {
        return Err(io::Error::other("run this command with `unshare --net`"));
    }
    let mut first_port = 1000;
    for same_rate in cases.chunk_by(|a, b| a.link.kbit == b.link.kbit) {
        for cases in same_rate.chunks((TOTAL_KBIT / same_rate[0].link.kbit) as usize) {
            for (case, counts) in cases.iter().zip(run(&tun, cases, first_port)?) {
                println!("{case}: {}", Figures::new(case, &counts));
            }
            first_port += cases.len() * PORTS;
        }
    }
    Ok(())
}

/// Runs cases at the same time.
fn run(tun: &Tun, cases: &[Case], first_port: usize) -> io::Result<Vec<Vec<Counts>>> {
    let (began, mut uploads) = (Instant::now(), Vec::new());
    for (at, case) in cases.iter().enumerate() {
        for (number, name) in case.senders("bbr", "cubic").into_iter().enumerate() {
            let listener =
                TcpListener::bind(("10.77.0.1", (first_port + at * PORTS + number) as u16))?;
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.set_tcp_congestion(name.as_bytes())?;
            socket.set_linger(Some(Duration::ZERO))?;
            uploads.push((at, number, listener, socket, AtomicU64::new(0)));
        }
    }
    let mut counts = thread::scope(|scope| {
        for (at, number, listener, socket, received) in &uploads {
            scope.spawn(move || -> io::Result<()> {
                socket.connect(
                    &SocketAddr::from(([10, 77, 0, 2], listener.local_addr()?.port())).into(),
                )?;
                sleep(start_of(*number).saturating_sub(began.elapsed()));
                loop {
                    { socket }.write_all(&[0; 65_536])?;
                }
            });
            scope.spawn(move || -> io::Result<()> {
                let (mut stream, mut buffer, measured) =
                    (listener.accept()?.0, vec![0; 65_536], cases[*at].measured());
                stream.set_read_timeout(Some(Duration::from_secs(1)))?;
                while began.elapsed() < measured.end {
                    let bytes = stream.read(&mut buffer).unwrap_or(0);
                    if measured.contains(&began.elapsed()) {
                        received.fetch_add(bytes as u64, Relaxed);
                    }
                }
                socket.shutdown(Shutdown::Both)
            });
        }
        carry(tun, cases, first_port, began)
    });
    for (at, number, .., received) in uploads {
        counts[at][number].received = received.into_inner();
    }
    Ok(counts)
}

/// Passes packets through the links until all cases are over.
fn carry(tun: &Tun, cases: &[Case], first_port: usize, began: Instant) -> Vec<Vec<Counts>> {
    let mut wires: Vec<_> = cases.iter().map(|it| Wire::new(it.link)).collect();
    let mut counts = vec![vec![Counts::default(); PORTS]; cases.len()];
    let (mut packets, mut serial, mut buffer) = (BTreeMap::new(), 0_u64, [0; 2048]);
    let end = cases.iter().map(|it| it.measured().end).max();
    while Some(began.elapsed()) < end {
        while let Ok(bytes) = tun.recv(&mut buffer) {
            let [from, to] =
                [20, 22].map(|at| usize::from(u16::from_be_bytes([buffer[at], buffer[at + 1]])));
            let (upload, now) = (from.min(to).wrapping_sub(first_port), began.elapsed());
            let at = upload / PORTS;
            let Some(wire) = wires.get_mut(at).filter(|_| buffer[0] == 0x45) else {
                continue;
            };
            let counts = if cases[at].measured().contains(&now) {
                &mut counts[at][upload % PORTS]
            } else {
                &mut Counts::default()
            };
            let due = if to < from {
                wire.forward(now, bytes as u64, counts).map(|it| it.0)
            } else {
                wire.back(now)
            };
            buffer[12..20].rotate_left(4);
            serial += 1;
            packets.extend(due.map(|due| ((due, serial), buffer[..bytes].to_vec())));
        }
        let now = began.elapsed();
        while let Some(first) = packets.first_entry().filter(|it| it.key().0 <= now) {
            let _ = tun.send(&first.remove());
        }
        sleep(Duration::from_micros(100));
    }
    counts
}

/// Rate of all links that one thread carries at the same time.
const TOTAL_KBIT: u64 = 400_000;

/// Number of ports for each case.
const PORTS: usize = 8;
