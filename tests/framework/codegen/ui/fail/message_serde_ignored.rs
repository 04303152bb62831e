use blixard_rpc::{RpcError, Status, message};
use serde::{Deserialize, Serialize};

#[message]
#[derive(Serialize, Deserialize)]
pub struct User {
    #[serde(skip)]
    password_hash: String,
    #[cfg_attr(all(), serde(rename = "PORT", default = "port"))]
    port: u16,
    #[serde(serialize_with = "masked")]
    card: String,
}

#[derive(Serialize, Deserialize)]
#[serde(from = "String")]
#[message]
pub struct Name(String);

#[message]
#[derive(Serialize, Deserialize)]
pub enum Login {
    #[serde(skip)]
    Token(String),
    #[serde(other)]
    Other,
}

#[derive(Debug, RpcError, Serialize)]
pub enum Error {
    #[rpc(message = "refused")]
    Refused {
        #[serde(skip_serializing)]
        password: String,
    },
    #[serde(skip)]
    Other(Status),
}

impl From<String> for Name {
    fn from(name: String) -> Self {
        Self(name.to_lowercase())
    }
}

fn port() -> u16 {
    80
}

fn masked<S: serde::Serializer>(_: &str, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str("****")
}

fn main() {}
