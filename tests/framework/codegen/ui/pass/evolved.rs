//! Removed, renamed and deprecated items cause no warnings in generated code.
#![deny(warnings, missing_docs, clippy::all)]

use blixard_rpc::{Memory, Result, Router, iroh_service, message};

/// Order of a customer.
#[message]
#[proto_name("Order")]
#[reserved(2, 5..=7, "note")]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OrderV1 {
    /// Id of the order.
    pub id: String,
    /// Price in the old currency.
    #[deprecated]
    #[tag(3)]
    pub price: u32,
    /// Last event.
    pub event: Option<Event>,
}

/// State of an order.
#[message]
#[deprecated = "ask for the order"]
#[reserved(1, -5..=-3, 9..=2147483647, "STATE_PAID")]
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// The order is open.
    Open,
    /// The order is complete.
    #[deprecated]
    Sent = 2,
    /// State that only newer peers know.
    #[unknown]
    Other(i32),
}

/// Event in the history of an order.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The order moved.
    #[reserved(1, "by")]
    Moved {
        /// New location.
        #[tag(2)]
        #[deprecated]
        to: u32,
    },
    /// The order is lost.
    #[deprecated]
    Lost,
}

/// The name of the trait is not a valid name in protobuf.
#[iroh_service(name = "Cafe", file_descriptor_set = NOTHING)]
pub trait Café {
    /// Accepts an order.
    async fn order(&self, what: String, many: u32) -> Result<OrderV1>;
}

/// The descriptor set is only read when the schema is requested.
const NOTHING: &[u8] = &[];

struct Nero;

impl Café for Nero {
    async fn order(&self, what: String, _: u32) -> Result<OrderV1> {
        Ok(OrderV1 {
            id: what,
            ..OrderV1::default()
        })
    }
}

#[cfg_attr(test, test)]
fn main() {
    let order = blixard_rpc::block_on(async {
        let client = CaféClient::new(Memory::new(Router::new().add(CaféServer::new(Nero))));
        client.order("tea".into(), 2).await
    });
    assert_eq!(order.unwrap().id, "tea");
}
