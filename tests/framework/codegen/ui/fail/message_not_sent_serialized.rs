use blixard_rpc::{RpcError, Status, message};
use serde::Serialize;

#[message]
#[derive(Serialize)]
pub struct Below {
    #[not_sent]
    below: String,
}

#[derive(Serialize)]
#[message]
pub enum Above<T> {
    Login { user: T, #[not_sent] above: String },
}

#[message]
#[derive(Serialize)]
pub struct Token(#[not_sent] #[serde(skip)] String);

#[message(without_serde)]
pub struct ByHand {
    #[not_sent]
    by_hand: String,
}

impl Serialize for ByHand {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_unit()
    }
}

#[derive(Debug, RpcError, Serialize)]
pub enum Error {
    #[rpc(message = "refused")]
    Refused { #[not_sent] reason: String },
    #[serde(skip)]
    Other(Status),
}

fn main() {}
