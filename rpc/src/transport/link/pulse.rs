//! [`Pulse`]: the signs by which a link shows that its peer is alive.

use std::time::Duration;

/// The evidence from which `silence` concludes that a peer is lost.
pub trait Pulse {
    /// Returns the packet counters of the connection.
    fn packets(&self) -> Packets {
        Packets::default()
    }

    /// Returns the number of acknowledgements received since the connection was opened.
    ///
    /// Unlike any other packet, an acknowledgement proves that the peer receives packets of this side.
    fn acknowledged(&self) -> u64 {
        self.packets().received
    }

    /// Returns how often the addresses, interfaces or routes of this side have changed.
    ///
    /// Silence after such a change is no evidence that the peer has failed.
    fn network_changes(&self) -> u64 {
        0
    }

    /// Returns how long the peer may be silent before this side closes the connection.
    ///
    /// `None` means that the link itself closes the connection to a silent peer.
    fn max_silence(&self) -> Option<Duration> {
        None
    }

    /// Returns the interval at which packets arrive on an idle connection.
    fn keep_alive(&self) -> Duration {
        KEEP_ALIVE
    }

    /// Checks whether a silent peer is known to have exited, before [`max_silence`](Self::max_silence) has passed.
    fn is_gone(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Resolves when a silent peer is known to have lost this connection, because it answers on a
    /// new one. A client drops the future when the silence ends.
    fn restarted(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Sends a packet that the peer acknowledges, outside of all streams. Returns false if the link cannot.
    ///
    /// A probe on a lane would be lost in an outage, and hold up the calls behind it until QUIC repeats it.
    #[doc(hidden)]
    fn probe(&self) -> bool {
        false
    }
}

/// Default of [`Pulse::keep_alive`].
pub(crate) const KEEP_ALIVE: Duration = Duration::from_millis(1100);

/// Packet counters of a connection since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Packets {
    /// Packets sent.
    pub sent: u64,
    /// Sent packets that were lost.
    pub lost: u64,
    /// Packets received.
    pub received: u64,
}
