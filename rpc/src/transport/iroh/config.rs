//! QUIC settings of iroh endpoints.

use std::{sync::Arc, time::Duration};

use iroh::{
    Endpoint, SecretKey,
    endpoint::{
        BindError, Builder, QuicTransportConfig, QuicTransportConfigBuilder, VarInt,
        presets::Preset,
    },
};

use super::congestion::cubic;
use crate::{
    platform::without_public_dns,
    transport::link::{DEFAULT_MAX_CALLS, MAX_SILENCE},
};

/// Name of the protocol in the QUIC handshake.
pub const ALPN: &[u8] = b"blixard-rpc/1";

/// Time without a packet after which a peer is suspected, at most 0.9 seconds later.
///
/// Pools then avoid the connection. It is closed if the host of the peer reports that its port is
/// closed. Otherwise its calls continue until [`ROAMING_TIMEOUT`].
pub const IDLE_TIMEOUT: Duration = Duration::from_millis(3500);

/// Time without a packet after which a connection is closed. Calls survive outages, pauses and
/// changes of the network that are shorter.
///
/// This is the idle timeout of QUIC, for which both sides use the smaller of their values. iroh
/// abandons a silent direct path after 15 seconds, and continues over a relay.
pub const ROAMING_TIMEOUT: Duration = MAX_SILENCE;

/// Interval of keep-alive packets on an idle connection. At most a third of [`IDLE_TIMEOUT`], so that one or two lost packets do not
/// make the peer suspect.
pub const KEEP_ALIVE: Duration = crate::transport::link::KEEP_ALIVE;

/// Number of bytes that a peer may send on a stream ahead of the reader.
///
/// Streams that are not read must not exhaust `CONNECTION_WINDOW_BYTES`, because this would block all other streams of the connection.
/// From 2 MiB on, a stream can also overflow the socket of a near peer, and iroh then closes the
/// connection.
pub(super) const STREAM_WINDOW_BYTES: u32 = 512 * 1024;

/// Window of a stream on a far connection, which fills 100 Mbit/s at a round trip of 300 ms.
///
/// iroh's QUIC implementation closes a connection if losses leave more than 1024 gaps in one stream.
/// This window has at most 3,600 packets, in which random losses of any rate leave at most 900 gaps.
pub(super) const FAR_STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// Further ALPN with which a client asks for the settings of a far connection. No server selects it.
pub const FAR_ALPN: &[u8] = b"blixard-rpc/far";

/// Further ALPN of an agent that comes back later if its handshake is refused. No server selects it.
pub(super) const PATIENT_ALPN: &[u8] = b"blixard-rpc/patient";

/// Number of bytes that a peer may send on a connection ahead of the readers: the windows of 64 streams that are not read at all.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 64 * STREAM_WINDOW_BYTES;

/// Number of bytes on a connection that may be sent without being acknowledged.
///
/// All streams share this window. It has room for the large messages that are written at the same time, and the same amount again for
/// streams and small calls. If many streams fill the window nevertheless, acknowledged bytes first make room for small calls.
pub(super) const SEND_WINDOW_BYTES: u64 = 2 * CONNECTION_WINDOW_BYTES as u64;

/// Number of streams that a peer may open for its lanes, in addition to the streams of its calls.
pub(super) const LANE_STREAMS: u32 = 64;

/// Returns the QUIC settings for calls: sufficient streams for the calls in flight, windows for large messages, frequent keep-alive
/// packets, and an idle timeout that tolerates a change of networks. Use these settings for an endpoint that also serves other protocols.
///
/// [`NetworkConfig`](super::NetworkConfig) also adapts the settings to the distance of each peer.
#[must_use]
pub fn transport_config() -> QuicTransportConfig {
    transport_builder(ROAMING_TIMEOUT).build()
}

pub(super) fn transport_builder(idle_timeout: Duration) -> QuicTransportConfigBuilder {
    // `ack_frequency_config` would make uploads about a tenth faster, but must stay unset. noq (1.4 to 1.7) writes the frame of this
    // extension without checking that the packet has room. The process aborts if a peer is lost before it has acknowledged the frame.
    QuicTransportConfig::builder()
        // Streams for calls, and a lane for each priority and direction.
        .max_concurrent_bidi_streams(VarInt::from_u32(DEFAULT_MAX_CALLS + LANE_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(DEFAULT_MAX_CALLS))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .congestion_controller_factory(cubic())
        .keep_alive_interval(KEEP_ALIVE)
        .max_idle_timeout(idle_timeout.try_into().ok())
}

/// Limits an endpoint to the classical key exchanges, whichever features of iroh the program has.
///
/// A server reads [`FAR_ALPN`] and [`PATIENT_ALPN`] from the first packet of a handshake. iroh shows them only if that packet holds
/// the whole hello of TLS, and rustls always sends a key of ML-KEM if it has that exchange. Such a key alone fills a packet.
pub(super) fn with_short_hello(builder: Builder) -> Builder {
    let mut provider = rustls::crypto::CryptoProvider::clone(&iroh::tls::default_provider());
    provider
        .kx_groups
        .retain(|group| !group.name().post_quantum_secure());
    builder.crypto_provider(Arc::new(provider))
}

/// Binds an endpoint for calls, with [`transport_config`] and the ALPN of this protocol. Prefer [`serve`](crate::serve) and
/// [`connect`](crate::connect), which bind their own endpoints.
///
/// `preset` determines how peers are found: `iroh::endpoint::presets::N0` across the internet, and `Minimal` only by known addresses.
/// The endpoint asks only the name servers of the system, unless the preset has a resolver.
///
/// # Errors
/// Fails if the sockets cannot be bound.
pub async fn bind(preset: impl Preset, key: SecretKey) -> Result<Endpoint, BindError> {
    without_public_dns(Builder::empty())
        .preset(preset)
        .secret_key(key)
        .alpns(vec![ALPN.to_vec()])
        .transport_config(transport_config())
        .bind()
        .await
}
