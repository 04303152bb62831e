//! [`Uploads`]: endless uploads over real QUIC connections that share a [`Link`], on virtual time.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use noq_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, EcnCodepoint, Endpoint,
    EndpointConfig, FourTuple, ServerConfig, StreamId, TransportConfig, rustls::RootCertStore,
};

use super::link::{Counts, Link, Wire, start_of};

pub(super) struct Uploads {
    pub(super) wire: Wire,
    /// Time by which timers are late, as on a busy machine.
    pub(super) lateness: Duration,
    /// Each sender is followed by its receiver.
    ends: Vec<End>,
    /// Packets with their destination, by their arrival and a serial number.
    packets: BTreeMap<(Duration, u64), (usize, Option<EcnCodepoint>, BytesMut)>,
    serial: u64,
    began: Instant,
    now: Duration,
}

struct End {
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
    stream: Option<StreamId>,
    timer: Duration,
}

impl Uploads {
    /// Prepares an upload with each of these settings. They start one after the other.
    pub(super) fn new(link: Link, senders: impl IntoIterator<Item = TransportConfig>) -> Self {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("the set-up is valid");
        let certificate = rcgen::CertificateParams::new(["grid".to_owned()])
            .expect("the set-up is valid")
            .self_signed(&key)
            .expect("the set-up is valid");
        let mut roots = RootCertStore::empty();
        roots
            .add(certificate.der().clone())
            .expect("the set-up is valid");
        let mut client =
            ClientConfig::with_root_certificates(roots.into()).expect("the set-up is valid");
        let mut server = ServerConfig::with_single_cert(
            vec![certificate.der().clone()],
            key.serialize_der().try_into().expect("the set-up is valid"),
        )
        .expect("the set-up is valid");
        let (began, mut ends) = (Instant::now(), Vec::new());
        for (number, transport) in (0..).zip(senders) {
            let transport = Arc::new(transport);
            client.transport_config(Arc::clone(&transport));
            server.transport_config(transport);
            let mut sender = End::new(number, None, Duration::ZERO);
            sender.connection = Some(
                sender
                    .endpoint
                    .connect(began, client.clone(), ADDRESS, "grid")
                    .expect("the set-up is valid"),
            );
            ends.extend([
                sender,
                End::new(number, Some(server.clone()), Duration::MAX),
            ]);
        }
        Self {
            wire: Wire::new(link),
            ends,
            packets: BTreeMap::new(),
            serial: 0,
            lateness: Duration::ZERO,
            began,
            now: Duration::ZERO,
        }
    }

    /// Returns the bytes of each upload in this time.
    pub(super) fn run(&mut self, time: Duration) -> Vec<Counts> {
        let (end, mut counts) = (
            self.now + time,
            vec![Counts::default(); self.ends.len() / 2],
        );
        while self.now < end {
            let (timer, mut at) = self
                .ends
                .iter()
                .map(|it| it.timer)
                .zip(0..)
                .min()
                .expect("the set-up is valid");
            if let Some(first) = self.packets.first_entry().filter(|it| it.key().0 <= timer) {
                let ((due, _), (to, ecn, packet)) = first.remove_entry();
                (self.now, at) = (due, to);
                self.ends[at].receive(self.began + due, ecn, packet);
            } else {
                self.now = timer;
            }
            self.drive(at, &mut counts[at / 2]);
        }
        counts
    }

    fn drive(&mut self, at: usize, counts: &mut Counts) {
        static DATA: [u8; 65_536] = [0; _];
        let (end, now, is_sender) = (
            &mut self.ends[at],
            self.began + self.now,
            at.is_multiple_of(2),
        );
        let Some((handle, connection)) = &mut end.connection else {
            return;
        };
        connection.handle_timeout(now);
        while let Some(event) = connection.poll_endpoint_events() {
            if let Some(event) = end.endpoint.handle_event(*handle, event) {
                connection.handle_event(event);
            }
        }
        while let Some(event) = connection.poll() {
            assert!(
                !matches!(event, noq_proto::Event::ConnectionLost { .. }),
                "{}: {event:?}",
                self.wire.link
            );
        }
        match end.stream {
            None if self.now < start_of(at / 2) => {}
            None if is_sender => end.stream = connection.streams().open(Dir::Uni),
            None => end.stream = connection.streams().accept(Dir::Uni),
            Some(id) if is_sender => {
                while connection
                    .send_stream(id)
                    .write_chunks(&mut &mut [Bytes::from_static(&DATA)][..])
                    .is_ok()
                {}
            }
            Some(id) => {
                let mut stream = connection.recv_stream(id);
                let mut chunks = stream.read(true).expect("the set-up is valid");
                while let Ok(Some(chunk)) = chunks.next(usize::MAX) {
                    counts.received += chunk.bytes.len() as u64;
                }
                let _ = chunks.finalize();
            }
        }
        let mut packet = Vec::new();
        while let Some(transmit) = connection.poll_transmit(now, NonZeroUsize::MIN, &mut packet) {
            let arrival = if is_sender {
                self.wire
                    .forward(self.now, transmit.size as u64 + HEADER_BYTES, counts)
            } else {
                self.wire.back(self.now).map(|due| (due, false))
            };
            if let Some((due, is_marked)) = arrival {
                let ecn = transmit
                    .ecn
                    .map(|it| if is_marked { EcnCodepoint::Ce } else { it });
                self.serial += 1;
                self.packets
                    .insert((due, self.serial), (at ^ 1, ecn, packet[..].into()));
            }
            packet.clear();
        }
        // The timers of tokio fire at whole milliseconds.
        let due = connection.poll_timeout().unwrap_or(now).max(now) - self.began;
        end.timer = Duration::from_millis(due.as_millis() as u64 + 1) + self.lateness;
        if self.now < start_of(at / 2) {
            end.timer = end.timer.min(start_of(at / 2));
        }
    }
}

impl End {
    fn new(seed: u8, server: Option<ServerConfig>, timer: Duration) -> Self {
        let mut config = EndpointConfig::default();
        config.rng_seed(Some([seed; 32]));
        Self {
            endpoint: Endpoint::new(config.into(), server.map(Arc::new), true),
            connection: None,
            stream: None,
            timer,
        }
    }

    fn receive(&mut self, now: Instant, ecn: Option<EcnCodepoint>, packet: BytesMut) {
        let answer = &mut Vec::new();
        match (
            self.endpoint
                .handle(now, FourTuple::from_remote(ADDRESS), ecn, packet, answer),
            &mut self.connection,
        ) {
            (Some(DatagramEvent::ConnectionEvent(_, event)), Some((_, connection))) => {
                connection.handle_event(event)
            }
            (Some(DatagramEvent::NewConnection(incoming)), None) => {
                self.connection = self.endpoint.accept(incoming, now, answer, None).ok()
            }
            _ => {}
        }
    }
}

/// IPv4 and UDP.
const HEADER_BYTES: u64 = 28;

/// Each end knows its peer by this address. No socket is opened.
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
