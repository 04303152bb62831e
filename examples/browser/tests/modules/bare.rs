//! The baseline of the benchmarks: an echo client on iroh alone, with one stream for each call.

use browser_tests::{BARE_ALPN, PAYLOAD, load};
use iroh::{
    Endpoint, EndpointAddr, RelayMode,
    endpoint::{Connection, presets},
};
use iroh_tickets::endpoint::EndpointTicket;
use wasm_bindgen::prelude::*;

#[wasm_bindgen]
pub struct Client {
    connection: Connection,
    _endpoint: Endpoint,
}

#[wasm_bindgen]
impl Client {
    pub async fn connect(ticket: String) -> Result<Self, JsError> {
        let server = EndpointAddr::from(ticket.parse::<EndpointTicket>()?);
        let relays = RelayMode::custom(server.relay_urls().cloned());
        let endpoint = Endpoint::builder(presets::Minimal)
            .relay_mode(relays)
            .bind()
            .await?;
        Ok(Self {
            connection: endpoint.connect(server, BARE_ALPN).await?,
            _endpoint: endpoint,
        })
    }

    pub async fn load(&self, callers: u32, calls: u32) -> Result<(), JsError> {
        let call = async || {
            let (mut send, mut receive) = self.connection.open_bi().await?;
            send.write_all(&PAYLOAD).await?;
            send.finish()?;
            Ok(receive.read_to_end(PAYLOAD.len()).await?)
        };
        load(callers, calls, call).await
    }
}
