//! Carries calls over [iroh](https://iroh.computer): peer-to-peer QUIC connections that are dialled by public key. Prefer
//! [`serve`](crate::serve) and [`connect`](crate::connect), which accept the settings of this module.
//!
//! The types also work with an endpoint of your own. Close that endpoint before the program ends; otherwise iroh logs an error.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use blixard_rpc::{Router, transport::iroh::{self, IrohServer, presets, SecretKey}};
//!
//! let endpoint = iroh::bind(presets::N0, SecretKey::generate()).await?;
//! let server = IrohServer::new(Router::new()).spawn(endpoint);
//! server.endpoint().online().await; // the ticket should contain a relay
//! println!("{}", server.peer().ticket());
//! # Ok(())
//! # }
//! ```

mod accept;
mod config;
mod congestion;
mod connect;
mod duplex;
mod error;
mod handle;
mod link;
mod network;
mod outgoing;
mod paths;
mod peer;
mod port;
mod quic;
mod quotas;
mod relays;
#[cfg(feature = "testing")]
mod simulated;
mod token;
mod turns;

pub use self::{
    accept::{
        AcceptConfig, IrohServer, PLACE_TIMEOUT, SHUTDOWN_GRACE, ServerHandle, UNKNOWN_PEER_TIME,
    },
    config::{
        ACK_DELAY, ACK_PACKETS, ALPN, CONNECTION_WINDOW_BYTES, FAR_ALPN, FAR_STREAM_WINDOW_BYTES,
        IDLE_TIMEOUT, KEEP_ALIVE, ROAMING_TIMEOUT, SEND_WINDOW_BYTES, STREAM_WINDOW_BYTES, bind,
        transport_config,
    },
    congestion::Congestion,
    connect::{CONNECT_TIMEOUT, IrohConnection, IrohConnector},
    link::IrohLink,
    network::{NetworkConfig, Reach},
    peer::IrohPeer,
    quotas::{MAX_CALLS, MAX_INBOUND_BYTES, MAX_UNREAD_BYTES},
    relays::{RELAY_TIMEOUT, parse_relay},
};
pub(crate) use self::{connect::Offer, error::explain_bind, handle::EndpointHandle};
pub use crate::admission::MAX_UNKNOWN_CONNECTIONS;
pub use crate::link::{Limits, LivenessConfig};
pub use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayUrl, SecretKey, address_lookup,
    endpoint::{Builder, presets},
};
#[cfg(feature = "testing")]
pub(crate) use simulated::{SimulatedConnector, SimulatedLink};
