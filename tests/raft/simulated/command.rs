//! The command of the application in two versions, and the state that it changes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use blixard_rpc::{message, testing::Program};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

thread_local! {
    /// Hosts that run the second version.
    pub static UPGRADED: RefCell<BTreeSet<String>> = RefCell::default();
    /// The command that any member has applied at each position.
    pub static APPLIED: RefCell<BTreeMap<u64, String>> = RefCell::default();
}

/// Each host encodes the command as its version does, so that the engine is compiled only once.
#[message(without_serde)]
#[derive(Clone, Debug, Default)]
pub struct Put {
    pub key: u64,
    pub value: u64,
    pub padding: String,
    /// Only the second version has this field.
    pub ttl: Option<u64>,
}

pub fn put(key: u64, value: u64) -> Put {
    Put {
        key,
        value,
        ..Put::default()
    }
}

/// Returns a command that only the second version can read.
pub fn expiring() -> Put {
    Put {
        ttl: Some(0),
        ..put(0, 2)
    }
}

/// A key that can be written, but not read.
pub const UNREADABLE: u64 = u64::MAX;

#[derive(Serialize, Deserialize)]
struct First {
    key: u64,
    value: u64,
    padding: String,
}

#[derive(Serialize, Deserialize)]
struct Second {
    key: u64,
    value: u64,
    padding: String,
    ttl: Option<u64>,
}

fn is_upgraded() -> bool {
    UPGRADED.with_borrow(|hosts| hosts.contains(Program::current().unwrap().host()))
}

impl Serialize for Put {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self {
            key,
            value,
            padding,
            ttl,
        } = self.clone();
        if is_upgraded() {
            Second {
                key,
                value,
                padding,
                ttl,
            }
            .serialize(out)
        } else {
            First {
                key,
                value,
                padding,
            }
            .serialize(out)
        }
    }
}

impl<'de> Deserialize<'de> for Put {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let read = if is_upgraded() {
            Second::deserialize(input).map(|it| Self {
                padding: it.padding,
                ttl: it.ttl,
                ..put(it.key, it.value)
            })
        } else {
            First::deserialize(input).map(|it| Self {
                padding: it.padding,
                ..put(it.key, it.value)
            })
        };
        Some(read?)
            .filter(|it| it.key != UNREADABLE)
            .ok_or_else(|| D::Error::custom("the key is reserved"))
    }
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} = {} for {:?} with {} bytes",
            self.key,
            self.value,
            self.ttl,
            self.padding.len()
        )
    }
}

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    pub commands: u64,
    pub values: BTreeMap<u64, u64>,
}

impl Table {
    /// Applies a command, and checks that no member has ever applied another one at this position.
    pub fn apply(&mut self, put: &Put) {
        self.commands += 1;
        self.values.insert(put.key, put.value);
        let first = APPLIED.with_borrow_mut(|all| {
            all.entry(self.commands)
                .or_insert_with(|| put.to_string())
                .clone()
        });
        assert_eq!(
            first,
            put.to_string(),
            "the replicas differ at command {}",
            self.commands
        );
    }
}
