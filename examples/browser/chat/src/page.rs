//! The client, which `site/view.js` calls.

use blixard_rpc::{ConnectClient as _, Streaming};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::spawn_local;

use crate::{Guest, GuestServer, Line, Room as _, RoomClient};

#[wasm_bindgen(js_namespace = view)]
extern "C" {
    #[wasm_bindgen(js_name = line)]
    fn show_line(millis: f64, name: &str, text: &str);
    #[wasm_bindgen(js_name = online)]
    fn show_online(pages: u32);
    #[wasm_bindgen(js_name = connected)]
    fn show_connected(is_connected: bool);
}

#[wasm_bindgen]
pub struct Chat(RoomClient);

#[wasm_bindgen]
impl Chat {
    /// Connects through the relay in the ticket. The client reconnects on its own.
    pub async fn join(ticket: String) -> Result<Self, JsError> {
        let room = RoomClient::connect(ticket)
            .offer(GuestServer::new(Page))
            .lazy()
            .await?;
        let mut states = room.channel().states();
        spawn_local(async move {
            while let Some(state) = states.next().await {
                show_connected(state.is_connected());
            }
        });
        Ok(Self(room))
    }

    pub async fn say(&self, name: String, text: String) -> Result<(), JsError> {
        Ok(self.0.say(name, text).await?)
    }

    /// Shows each line once, also if the connection is lost in between.
    pub async fn follow(&self) -> Result<(), JsError> {
        let room = self.0.clone();
        let open = move |after| async move { room.follow(after).await };
        let mut lines = Streaming::resume(0, open, |line: &Line| line.micros);
        while let Some(line) = lines.next().await.transpose()? {
            show_line(line.micros as f64 / 1000.0, &line.name, &line.text);
        }
        Ok(())
    }
}

struct Page;

impl Guest for Page {
    async fn online(&self, pages: u32) {
        show_online(pages);
    }
}
