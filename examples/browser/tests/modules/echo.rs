//! The subject of the benchmarks: a generated client with the default settings.

use blixard_rpc::ConnectClient as _;
use browser_tests::{Echo as _, EchoClient, PAYLOAD, load};
use wasm_bindgen::prelude::*;

#[wasm_bindgen]
pub struct Client(EchoClient);

#[wasm_bindgen]
impl Client {
    pub async fn connect(ticket: String) -> Result<Self, JsError> {
        Ok(Self(EchoClient::connect(ticket).await?))
    }

    pub async fn load(&self, callers: u32, calls: u32) -> Result<(), JsError> {
        Ok(load(callers, calls, async || self.0.echo(PAYLOAD.to_vec()).await).await?)
    }
}
