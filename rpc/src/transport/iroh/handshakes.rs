//! [`Handshakes`]: answers the first packet of a client. It chooses the settings of the connection, or sends the client away.

use std::sync::Arc;

use iroh::{
    Endpoint,
    endpoint::{Accepting, Incoming, QuicTransportConfig, ServerConfig},
    protocol::AcceptError,
};

use super::{config::FAR_ALPN, far::FarClients};

/// The QUIC settings with which a server answers.
pub(super) struct Handshakes {
    /// `None` keeps the settings of the endpoint.
    near: Option<Arc<ServerConfig>>,
    far: Option<(Arc<ServerConfig>, FarClients)>,
    /// Has no room for a hello, so that QUIC answers with `CRYPTO_BUFFER_EXCEEDED` before it computes any key. A refusal would mean that
    /// the server shuts down.
    busy: Arc<ServerConfig>,
}

impl Handshakes {
    /// Sets the protocols of `endpoint`. The settings `near` and `far` replace those of the endpoint.
    pub(super) fn new(
        endpoint: &Endpoint,
        alpns: Vec<Vec<u8>>,
        [near, far]: [Option<QuicTransportConfig>; 2],
    ) -> Self {
        let of = |alpns: &Vec<_>, transport| {
            let config = endpoint.create_server_config_builder(alpns.clone());
            Arc::new(config.set_transport_config(transport).build())
        };
        // TLS selects the first of these that a client offers.
        let mut near_alpns = Vec::from_iter(far.is_some().then(|| FAR_ALPN.to_vec()));
        near_alpns.extend_from_slice(&alpns);
        endpoint.set_alpns(near_alpns.clone());
        Self {
            near: near.map(|near| of(&near_alpns, near)),
            far: far.map(|far| (of(&alpns, far), FarClients::default())),
            busy: of(
                &alpns,
                QuicTransportConfig::builder().crypto_buffer_size(0).build(),
            ),
        }
    }

    /// Begins a handshake, and returns it with its protocol. Returns `None` if it has only told the server that its client is far.
    pub(super) async fn begin(
        &self,
        incoming: Incoming,
    ) -> Result<Option<(Accepting, Vec<u8>)>, AcceptError> {
        let from = incoming.remote_addr();
        let far = self.far.as_ref().filter(|(_, clients)| {
            clients.take(&from) || offers(&incoming, FAR_AT_ONCE_ALPN) == Some(true)
        });
        let mut accepting = match far.map(|it| &it.0).or(self.near.as_ref()) {
            Some(settings) => incoming.accept_with(Arc::clone(settings))?,
            None => incoming.accept()?,
        };
        let alpn = accepting.alpn().await.map_err(AcceptError::from_err)?;
        let Some((_, clients)) = self.far.as_ref().filter(|_| alpn == FAR_ALPN) else {
            return Ok(Some((accepting, alpn)));
        };
        clients.note(from);
        // The client ends the handshake when it has the answer.
        let _ = accepting.await;
        Ok(None)
    }

    /// Asks a client to come back later. The repeated packets of thousands of agents would overflow the socket.
    pub(super) fn defer(&self, incoming: Incoming) {
        match offers(&incoming, PATIENT_ALPN) {
            None => _ = incoming.accept_with(Arc::clone(&self.busy)),
            Some(true) => incoming.refuse(),
            // The client repeats its packet.
            Some(false) => incoming.ignore(),
        }
    }

    /// Tells a client that the server shuts down.
    pub(super) fn turn_away(incoming: Incoming) {
        match offers(&incoming, PATIENT_ALPN) {
            // The agent would take a refusal for overload. It repeats its packet until the successor answers.
            Some(true) => incoming.ignore(),
            _ => incoming.refuse(),
        }
    }
}

/// Returns whether a client offers an ALPN, if its first packet has the whole hello. That is so for `connect` of 0.2.0.
fn offers(incoming: &Incoming, wanted: &[u8]) -> Option<bool> {
    let mut alpns = incoming.decrypt()?.alpns()?.map_while(Result::ok);
    Some(alpns.any(|alpn| alpn == wanted))
}

/// Further ALPN of a far client of 0.2.0, which does not dial again.
const FAR_AT_ONCE_ALPN: &[u8] = b"blixard-rpc/far";

/// Further ALPN with which an agent of 0.2.0 says that it comes back later if its handshake is refused.
const PATIENT_ALPN: &[u8] = b"blixard-rpc/patient";
