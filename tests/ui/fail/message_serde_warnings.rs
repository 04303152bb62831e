#![deny(deprecated)]

use blixard_rpc::{RpcError, Status, message};
use serde::{Deserialize, Serialize};

#[message]
#[derive(Serialize, Deserialize)]
pub struct User {
    #[serde(skip)]
    password_hash: String,
    #[serde(default = "port")]
    port: u16,
    #[serde(skip)]
    #[not_sent]
    cache: Vec<u8>,
    #[serde(skip)]
    #[allow(deprecated)]
    note: String,
    #[serde(default, rename = "id")]
    name: String,
    #[serde(default)]
    retries: Retries,
    #[serde(with = "u64")]
    #[convert(text)]
    key: u64,
}

#[message]
pub struct Retries(u32);

impl Default for Retries {
    fn default() -> Self {
        Self(3)
    }
}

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
    #[rpc(status)]
    #[serde(skip)]
    Other(Status),
}

fn port() -> u16 {
    80
}

// Only a program that fails has its warnings compared.
fn main() {
    let _: u8 = "";
}
