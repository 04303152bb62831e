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
pub(crate) mod network;
mod outgoing;
mod paths;
mod peer;
mod port;
mod quic;
mod quotas;
mod relays;
#[cfg(feature = "testing")]
pub(crate) mod simulated;
mod ticket;
mod token;
mod turns;

pub(crate) use self::network::{NetworkConfig, Reach};
pub use self::{
    accept::{AcceptConfig, IrohServer, SHUTDOWN_GRACE, ServerHandle},
    config::{ALPN, FAR_ALPN, IDLE_TIMEOUT, KEEP_ALIVE, ROAMING_TIMEOUT, bind, transport_config},
    congestion::Congestion,
    connect::{CONNECT_TIMEOUT, IrohConnection, IrohConnector},
    peer::IrohPeer,
    relays::parse_relay,
};
pub(crate) use self::{
    connect::Offer,
    error::explain_bind,
    handle::EndpointHandle,
    ticket::{KeySource, replace_stored},
};
pub use crate::transport::link::{client::LivenessConfig, server::Limits};
pub(crate) use iroh::endpoint::Builder;
pub use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayUrl, SecretKey, TransportAddr, address_lookup,
    endpoint::presets,
};
