//! Simulated network link: a TUN device that delays all packets by 10 ms and drops a share of them, below the kernel's TCP and UDP.
//!
//! Both ends are the same host. They listen at [`NEAR`] and connect to [`FAR`]. The device receives packets from `NEAR` to `FAR`, swaps the
//! two addresses, and returns the packets to the kernel. Swapping the addresses changes no checksum.
//!
//! The link needs `/dev/net/tun`, and a network namespace without a loopback device, so that all packets use the link.

use std::{
    fmt, fs, io,
    net::Ipv4Addr,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use blixard_harness::seed::Seed;
use tappers::{AddAddressV4, Netmask, Tun};

/// Address at which both ends listen.
pub const NEAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// Address to which both ends connect.
pub const FAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
/// Kernel setting for the congestion control of TCP.
pub const CONGESTION_CONTROL: &str = "/proc/sys/net/ipv4/tcp_congestion_control";

/// TUN device of a link that does not forward packets yet.
pub struct TunLink(Tun);

impl fmt::Debug for TunLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TunLink").finish_non_exhaustive()
    }
}

impl TunLink {
    /// Creates the device. Returns the link and the name of the device.
    pub fn create() -> io::Result<(Self, String)> {
        let mut tun = Tun::new()?;
        let mut address = AddAddressV4::new(NEAR);
        address.set_netmask(NETMASK_BITS);
        tun.add_addr(address)?;
        tun.set_up()?;
        // QUIC uses Cubic in these benchmarks. Where a namespace may not choose, TCP keeps the kernel's default.
        let _ = fs::write(CONGESTION_CONTROL, "cubic");
        let name = tun.name()?.name().to_string_lossy().into_owned();
        Ok((Self(tun), name))
    }

    /// Starts to forward packets, of which `loss_percent` are dropped. The link exists until the process ends.
    pub fn start(self, loss_percent: u64) {
        let tun = Arc::new(self.0);
        let (sender, receiver) = mpsc::channel();
        thread::spawn({
            let tun = Arc::clone(&tun);
            move || receive(&tun, loss_percent, &sender)
        });
        thread::spawn(move || send(&tun, &receiver));
    }
}

/// Receives packets from the kernel, drops some, and queues the others with the time at which they are due.
fn receive(
    tun: &Tun,
    loss_percent: u64,
    queue: &mpsc::Sender<(Instant, Vec<u8>)>,
) -> io::Result<()> {
    let (mut packet, mut random) = ([0; MAX_PACKET_BYTES], Seed::new(SEED));
    loop {
        let bytes = tun.recv(&mut packet)?;
        let due = Instant::now() + DELAY;
        let Some(packet) = packet.get(..bytes) else {
            continue;
        };
        if let Some(swapped) = swap_addresses(packet)
            && random.below(100) >= loss_percent
            && queue.send((due, swapped)).is_err()
        {
            return Ok(());
        }
    }
}

/// Returns packets to the kernel when they are due.
fn send(tun: &Tun, queue: &mpsc::Receiver<(Instant, Vec<u8>)>) {
    while let Ok((due, packet)) = queue.recv() {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        // A packet that the kernel does not accept counts as lost.
        let _ = tun.send(&packet);
    }
}

/// Returns the packet with its two addresses swapped, or `None` if it is not a packet from [`NEAR`] to [`FAR`].
fn swap_addresses(packet: &[u8]) -> Option<Vec<u8>> {
    let (from, to) = (packet.get(12..16)?, packet.get(16..20)?);
    let uses_link = packet[0] >> 4 == 4 && from == NEAR.octets() && to == FAR.octets();
    uses_link.then(|| [&packet[..12], to, from, &packet[20..]].concat())
}

/// Delay of a packet in one direction.
const DELAY: Duration = Duration::from_millis(10);
/// Fixed seed, so that every run has the same losses.
const SEED: u64 = 1;
const MAX_PACKET_BYTES: usize = 65_536;
const NETMASK_BITS: Netmask = 24;
