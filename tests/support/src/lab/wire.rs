//! [`Wire`]: TUN devices that delay, drop and queue packets below the kernel's TCP and UDP. It works on kernels without netem.

use std::{
    io,
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use tappers::Tun;

use super::run;
use crate::seed::Seed;

/// Address at which both ends of a [looped](Wire::looped) wire listen.
pub const NEAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// Address to which both ends of a looped wire connect.
pub const FAR: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

/// Properties of a link, which apply to each direction. The default is an ideal link.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Delay of both directions together, without the queue.
    pub round_trip: Duration,
    /// Share of the packets that is dropped at random.
    pub loss_percent: u64,
    /// Rate in Mbit/s, and the longest time that a packet waits for its turn before it is dropped.
    pub bottleneck: Option<(u64, Duration)>,
}

impl Link {
    /// Returns a link whose only flaw is this round trip.
    #[must_use]
    pub fn of_millis(round_trip: u64) -> Self {
        Self {
            round_trip: Duration::from_millis(round_trip),
            ..Self::default()
        }
    }
}

/// A simulated link. It carries packets until the process ends.
#[derive(Clone, Debug)]
pub struct Wire(Arc<Mutex<Link>>);

impl Wire {
    /// Connects two new devices, and returns their names.
    pub(super) fn between(link: Link) -> io::Result<(Self, [String; 2])> {
        let wire = Self(Arc::new(Mutex::new(link)));
        let ((one, first), (other, second)) = (device()?, device()?);
        wire.carry(Arc::clone(&one), Arc::clone(&other), |_| true);
        wire.carry(other, one, |_| true);
        Ok((wire, [first, second]))
    }

    /// Connects the lab to itself: packets from [`NEAR`] to [`FAR`] return with swapped addresses, which changes no checksum. Both
    /// directions share the bottleneck. TCP uses CUBIC.
    ///
    /// # Errors
    /// Fails if the device cannot be created.
    pub fn looped(link: Link) -> io::Result<Self> {
        let wire = Self(Arc::new(Mutex::new(link)));
        let (tun, name) = device()?;
        // Without the loopback device, no packet can avoid the wire.
        run(&format!(
            "ip link set lo down; ip link set {name} up; ip address add {NEAR} dev {name}
             ip route add {FAR} dev {name} congctl cubic"
        ));
        wire.carry(Arc::clone(&tun), tun, |packet| {
            let is_ours = packet.get(12..20) == Some([NEAR.octets(), FAR.octets()].as_flattened());
            if is_ours {
                packet[12..20].rotate_left(4);
            }
            is_ours
        });
        Ok(wire)
    }

    pub(super) fn set(&self, link: Link) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = link;
    }

    /// Starts one direction. `admit` may change a packet.
    fn carry(&self, from: Arc<Tun>, to: Arc<Tun>, admit: fn(&mut [u8]) -> bool) {
        let (link, (queue, queued)) = (Arc::clone(&self.0), mpsc::channel());
        thread::spawn(move || {
            // With a fixed seed, every run has the same losses.
            let (mut buffer, mut random, mut free) = ([0; 65_536], Seed::new(1), Instant::now());
            while let Ok(bytes) = from.recv(&mut buffer) {
                let link = *link.lock().unwrap_or_else(PoisonError::into_inner);
                let (packet, now) = (&mut buffer[..bytes], Instant::now());
                if !admit(packet) || random.below(100) < link.loss_percent {
                    continue;
                }
                free = free.max(now);
                if let Some((megabits, longest)) = link.bottleneck {
                    if free > now + longest {
                        continue;
                    }
                    free += Duration::from_nanos(bytes as u64 * 8_000 / megabits);
                }
                let _ = queue.send((free + link.round_trip / 2, packet.to_vec()));
            }
        });
        thread::spawn(move || {
            for (due, packet) in queued {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                // A packet that the kernel does not accept counts as lost.
                let _ = to.send(&packet);
            }
        });
    }
}

/// Creates a device, with a queue that loses nothing while the wire waits for the processor.
fn device() -> io::Result<(Arc<Tun>, String)> {
    let tun = Tun::new()?;
    let name = tun.name()?.name().to_string_lossy().into_owned();
    run(&format!("ip link set {name} txqueuelen 10000"));
    Ok((Arc::new(tun), name))
}
