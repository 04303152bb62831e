//! A serde type of an application, which takes each path of the CBOR reader.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Clear,
    Text(String),
    Numbers(i128, u128, f32, f64),
    Put {
        key: Vec<u8>,
        #[serde(default)]
        value: Bytes,
        #[serde(default)]
        lease: Option<Option<u8>>,
    },
    Set(BTreeSet<(char, bool)>),
    Map(BTreeMap<i8, Tagged>),
    Json(serde_json::Value),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub enum Tagged {
    Open {
        lease: Option<Option<u8>>,
        #[serde(flatten)]
        rest: BTreeMap<String, Untagged>,
    },
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Untagged {
    Number(i64),
    Text(String),
    Bytes(Bytes),
}

/// openraft requires this trait of commands.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
