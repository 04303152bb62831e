//! [`Network`]: open ports, handshakes, and the faults that hit many connections at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use tokio::{sync::mpsc, time::sleep};

use super::{
    wire::{Ended, Frame, Pipe, Protocol, Socket, State, TCP_STREAM, Wire},
    world::{Process, World},
};
use crate::platform::lock;

/// The ports and connections of a simulation.
#[derive(Default)]
pub(crate) struct Network {
    ports: Mutex<BTreeMap<(Protocol, SocketAddr), Port>>,
    wires: Mutex<Vec<Weak<Wire>>>,
    assigned_ports: AtomicU16,
    /// Hosts that do not report closed ports.
    hidden: Mutex<BTreeSet<IpAddr>>,
}

#[derive(Clone)]
struct Port {
    process: Arc<Process>,
    key: Key,
    backlog: mpsc::UnboundedSender<(Socket, Key)>,
}

/// Identity that a handshake proves. It is zero for TCP.
type Key = [u8; 32];

/// Reason why a handshake has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    ClosedPort,
    OtherKey,
    NotAccepting,
}

impl Network {
    pub(crate) fn of(world: &World) -> Arc<Self> {
        let network =
            Arc::clone(lock(&world.network).get_or_insert_with(|| Arc::new(Self::default())));
        network.downcast().unwrap_or_default()
    }

    /// Returns the address at which this key listens, like an address lookup.
    pub(crate) fn find(&self, key: Key) -> Option<SocketAddr> {
        lock(&self.ports)
            .iter()
            .find(|it| it.1.key == key)
            .map(|it| it.0.1)
    }

    /// Ends all connections between two hosts, on both sides.
    pub(crate) fn reset(&self, one: &Arc<Process>, other: usize) {
        for socket in self
            .sockets(one)
            .iter()
            .filter(|it| it.peer().process().host == other)
        {
            socket.end(Ended::Reset);
            socket.peer().end(Ended::Reset);
        }
    }

    /// Closes the sockets of a process that has crashed. Only TCP tells the peers.
    pub(crate) fn release(&self, process: &Arc<Process>) {
        lock(&self.ports).retain(|_, it| it.process.host != process.host);
        for socket in self.sockets(process) {
            if socket.end(Ended::Reset) {
                socket.send(Frame::End(Ended::Reset));
            }
        }
    }

    pub(crate) fn hide(&self, process: &Process) {
        lock(&self.hidden).insert(process.ip());
    }

    pub(crate) fn resume(&self, process: &Arc<Process>) {
        self.sockets(process).iter().for_each(Socket::resume);
    }

    /// Returns the open connections of a process.
    pub(crate) fn sockets(&self, process: &Arc<Process>) -> Vec<Socket> {
        let mut wires = lock(&self.wires);
        wires.retain(|it| it.strong_count() > 0);
        let clients = wires
            .iter()
            .filter_map(Weak::upgrade)
            .map(|wire| Socket { wire, side: 0 });
        clients
            .flat_map(|it| [it.peer(), it])
            .filter(|it| it.process().host == process.host && it.ended().is_none())
            .collect()
    }

    fn free_port(&self) -> u16 {
        self.assigned_ports.fetch_add(1, Ordering::Relaxed) | 0x8000
    }
}

impl Process {
    /// Returns the address of a host that is given by its name or its IP address.
    pub(crate) fn resolve(&self, host: &str, port: u16) -> io::Result<SocketAddr> {
        let ip = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() || ip.is_unspecified() => Some(self.ip()),
            Ok(ip) => Some(ip),
            Err(_) if host == "localhost" => Some(self.ip()),
            Err(_) => self
                .world
                .find(|it| it.name.eq_ignore_ascii_case(host))
                .map(|it| it.ip()),
        };
        let unknown = || io::Error::other(format!("the simulation has no host {host:?}"));
        Ok(SocketAddr::new(ip.ok_or_else(unknown)?, port))
    }

    /// Opens a port. Port 0 selects a free one.
    pub(crate) fn listen(
        self: &Arc<Self>,
        protocol: Protocol,
        port: u16,
        key: Key,
    ) -> io::Result<Listening> {
        self.on_socket();
        let network = Network::of(&self.world);
        let address = SocketAddr::new(
            self.ip(),
            if port == 0 { network.free_port() } else { port },
        );
        let mut ports = lock(&network.ports);
        if ports.contains_key(&(protocol, address)) || !self.is_alive() {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                format!("port {port} of the host {self:?} is in use"),
            ));
        }
        let (sender, backlog) = mpsc::unbounded_channel();
        ports.insert(
            (protocol, address),
            Port {
                process: Arc::clone(self),
                key,
                backlog: sender,
            },
        );
        self.note(format!("listens for {protocol:?} on {address}"));
        Ok(Listening {
            process: Arc::clone(self),
            protocol,
            address,
            backlog,
        })
    }

    /// Opens a connection with the own key and the expected key. Waits while the peer is silent.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        protocol: Protocol,
        to: SocketAddr,
        [own, expected]: [Key; 2],
    ) -> Result<Socket, Refused> {
        self.on_socket();
        let network = Network::of(&self.world);
        let port = loop {
            if self.ping(to).await {
                match lock(&network.ports).get(&(protocol, to)) {
                    Some(port) if protocol == Protocol::Tcp || !port.process.is_frozen() => {
                        break port.clone();
                    }
                    None if !lock(&network.hidden).contains(&to.ip()) => {
                        return Err(Refused::ClosedPort);
                    }
                    _ => {}
                }
            }
            sleep(HANDSHAKE_INTERVAL).await;
        };
        if port.key != expected {
            return Err(Refused::OtherKey);
        }
        let mut state = State::default();
        if protocol == Protocol::Tcp {
            state
                .pipes
                .extend([TCP_STREAM, TCP_STREAM + 1].map(|id| (id, Pipe::default())));
        }
        let wire = Arc::new(Wire {
            protocol,
            processes: [Arc::clone(self), port.process],
            ports: [network.free_port(), to.port()],
            state: Mutex::new(state),
            changed: Default::default(),
        });
        let socket = Socket { wire, side: 0 };
        port.backlog
            .send((socket.peer(), own))
            .map_err(|_| Refused::NotAccepting)?;
        lock(&network.wires).push(Arc::downgrade(&socket.wire));
        self.note(format!(
            "opens connection {} to {:?} over {protocol:?}",
            socket.address().port(),
            socket.peer().process()
        ));
        socket.peer().tick();
        socket.clone().tick();
        Ok(socket)
    }

    /// Waits for a round trip to a host, and returns whether its kernel has answered.
    async fn ping(&self, to: SocketAddr) -> bool {
        let Some(peer) = self.world.find(|it| it.ip() == to.ip()) else {
            return false;
        };
        for (from, to) in [(self.host, peer.host), (peer.host, self.host)] {
            sleep(self.world.route(from, to, |it| it.delay)).await;
            if self.world.route(from, to, |it| it.is_blocked) {
                return false;
            }
        }
        self.is_alive() && !self.is_frozen()
    }
}

impl Socket {
    /// Returns whether the host of the peer reports that its UDP port is closed.
    pub(crate) async fn is_peer_gone(&self) -> bool {
        let (peer, network) = (self.peer(), Network::of(&self.process().world));
        self.process().ping(peer.address()).await
            && !lock(&network.hidden).contains(&peer.process().ip())
            && match peer.side {
                0 => !peer.process().is_alive(),
                _ => !lock(&network.ports).contains_key(&(Protocol::Quic, peer.address())),
            }
    }
}

/// An open port. Dropping it closes the port, and resets the connections that were not accepted.
pub(crate) struct Listening {
    process: Arc<Process>,
    protocol: Protocol,
    pub(crate) address: SocketAddr,
    /// New connections with the keys of their clients. Closing it refuses further handshakes.
    pub(crate) backlog: mpsc::UnboundedReceiver<(Socket, Key)>,
}

impl Drop for Listening {
    fn drop(&mut self) {
        // After a crash, the port may belong to the next process.
        if self.process.is_alive() {
            lock(&Network::of(&self.process.world).ports).remove(&(self.protocol, self.address));
        }
        while let Ok((socket, _)) = self.backlog.try_recv() {
            socket.close(0, "the port was closed");
        }
    }
}

/// Time after which an unanswered handshake is repeated.
const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(1);
