//! [`UdpRelay`]: a simulated network with configurable bandwidth, latency and packet loss.

use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    net::UdpSocket,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::seed::{STEP, mix};

/// Forwards packets between a client that uses only IPv4 and a server. The server should use only IPv6, so that the peers cannot find a
/// direct path.
///
/// A new relay forwards all packets immediately. Dropping the relay stops it.
#[derive(Debug)]
pub struct UdpRelay {
    address: SocketAddr,
    link: Arc<Link>,
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Link {
    outside: UdpSocket,
    inside: UdpSocket,
    /// Address of the client that sent the last packet.
    client: Mutex<Option<SocketAddr>>,
    cut: AtomicBool,
    delay_ms: AtomicU64,
    bytes_per_second: AtomicU64,
    lost_permille: AtomicU64,
    /// State of the random number generator that selects the lost packets. Both directions share the generator.
    generator: AtomicU64,
    lost: AtomicU64,
    /// Number of forwarded packets in both directions.
    passed: AtomicU64,
    /// Number of bytes that were forwarded to the server.
    passed_bytes: AtomicU64,
}

impl UdpRelay {
    /// Starts a relay to `server`.
    ///
    /// # Errors
    /// Returns an error if the sockets cannot be bound.
    pub async fn before(server: SocketAddr) -> io::Result<Self> {
        let loopback: IpAddr = if server.is_ipv6() {
            Ipv6Addr::LOCALHOST.into()
        } else {
            Ipv4Addr::LOCALHOST.into()
        };
        let outside = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let inside = UdpSocket::bind((loopback, 0)).await?;
        inside.connect(server).await?;
        let address = outside.local_addr()?;
        let link = Arc::new(Link {
            outside,
            inside,
            client: Mutex::new(None),
            cut: AtomicBool::new(false),
            delay_ms: AtomicU64::new(0),
            bytes_per_second: AtomicU64::new(u64::MAX),
            lost_permille: AtomicU64::new(0),
            generator: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            passed: AtomicU64::new(0),
            passed_bytes: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        for direction in [Direction::ToServer, Direction::ToClient] {
            tasks.spawn(pass(Arc::clone(&link), direction));
        }
        Ok(Self {
            address,
            link,
            _tasks: tasks,
        })
    }

    /// Returns the address at which the client reaches the server.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Drops all packets in both directions if `cut` is true. Otherwise forwards packets again.
    pub fn cut(&self, cut: bool) {
        self.link.cut.store(cut, Ordering::Relaxed);
    }

    /// Delays each packet by `delay` in both directions.
    pub fn delay(&self, delay: Duration) {
        let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.link.delay_ms.store(millis, Ordering::Relaxed);
    }

    /// Limits the bandwidth in each direction. Packets that do not fit into the short queue are dropped, as in a router.
    pub fn narrow(&self, bytes_per_second: u64) {
        let width = &self.link.bytes_per_second;
        width.store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    /// Drops `permille` of 1000 packets in each direction. `seed`, which is printed, determines the dropped packets.
    pub fn lose(&self, permille: u64, seed: u64) {
        println!("{permille} of a thousand packets are lost, with the seed {seed}");
        self.link.generator.store(seed, Ordering::Relaxed);
        self.link.lost_permille.store(permille, Ordering::Relaxed);
    }

    /// Returns the number of forwarded packets in both directions.
    #[must_use]
    pub fn passed(&self) -> u64 {
        self.link.passed.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that were forwarded to the server.
    #[must_use]
    pub fn passed_bytes(&self) -> u64 {
        self.link.passed_bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of packets in both directions that [`lose`](Self::lose) has dropped.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.link.lost.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Copy)]
enum Direction {
    ToServer,
    ToClient,
}

impl Link {
    /// Receives the next packet in this direction.
    async fn receive(&self, direction: Direction, packet: &mut [u8]) -> io::Result<usize> {
        match direction {
            Direction::ToServer => {
                let (bytes, client) = self.outside.recv_from(packet).await?;
                *self.client.lock().unwrap_or_else(PoisonError::into_inner) = Some(client);
                Ok(bytes)
            }
            Direction::ToClient => self.inside.recv(packet).await,
        }
    }

    /// Sends a packet. A packet that cannot be sent is lost, as in a real network.
    async fn send(&self, direction: Direction, packet: &[u8]) {
        if self.cut.load(Ordering::Relaxed) {
            return;
        }
        self.passed.fetch_add(1, Ordering::Relaxed);
        match direction {
            Direction::ToServer => {
                self.passed_bytes
                    .fetch_add(packet.len() as u64, Ordering::Relaxed);
                let _ = self.inside.send(packet).await;
            }
            Direction::ToClient => {
                let client = *self.client.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(client) = client {
                    let _ = self.outside.send_to(packet, client).await;
                }
            }
        }
    }

    /// Decides whether the next packet is lost.
    fn loses_packet(&self) -> bool {
        let state = self.generator.fetch_add(STEP, Ordering::Relaxed);
        let lost = mix(state) % 1000 < self.lost_permille.load(Ordering::Relaxed);
        if lost {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        lost
    }

    /// Returns the transmission time of a packet of this length.
    fn transmission_time(&self, bytes: usize) -> Duration {
        let width = self.bytes_per_second.load(Ordering::Relaxed);
        Duration::from_micros(bytes as u64 * 1_000_000 / width)
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(Ordering::Relaxed))
    }
}

async fn pass(link: Arc<Link>, direction: Direction) {
    let mut queue: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let mut packet = vec![0; 64 * 1024];
    let mut free_at = Instant::now();
    loop {
        let due = queue.front().map_or(free_at, |(due, _)| *due);
        tokio::select! {
            biased;
            () = sleep_until(due), if !queue.is_empty() => {
                let (_, packet) = queue.pop_front().expect("the queue is not empty");
                link.send(direction, &packet).await;
            }
            received = link.receive(direction, &mut packet) => {
                // The error is an ICMP response to an earlier packet.
                let Ok(bytes) = received else { continue };
                let now = Instant::now();
                let is_full = free_at.saturating_duration_since(now) > QUEUE;
                if is_full || link.loses_packet() {
                    continue;
                }
                free_at = free_at.max(now) + link.transmission_time(bytes);
                let due = free_at + link.delay();
                // Timers are up to 1 ms late, so packets without a delay are sent immediately.
                if due <= now && queue.is_empty() {
                    link.send(direction, &packet[..bytes]).await;
                } else {
                    queue.push_back((due, packet[..bytes].to_vec()));
                }
            }
        }
    }
}

/// Maximum time that a packet waits for earlier packets.
const QUEUE: Duration = Duration::from_millis(20);
