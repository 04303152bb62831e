//! The replicated key-value store.

use std::{fmt, io};

use blixard_raft_transport::openraft::{Machine, State};
use serde::{Deserialize, Serialize};

/// Command of a client that changes the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets a key.
    Put {
        /// The key.
        key: String,
        /// The new value.
        value: String,
    },
    /// Removes a key.
    Remove {
        /// The key.
        key: String,
    },
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value } => write!(f, "put {key} ({} bytes)", value.len()),
            Self::Remove { key } => write!(f, "remove {key}"),
        }
    }
}

/// The key-value store. Each member has a copy, and all members apply the same commands in the same order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Kv;

impl Machine for Kv {
    type Command = Command;
    /// Whether the key existed before.
    type Answer = bool;

    fn apply(&self, state: &mut State<'_>, command: Command) -> io::Result<bool> {
        match command {
            Command::Put { key, value } => {
                let before = state.get(key.as_bytes())?.is_some();
                state.put(key.as_bytes(), value.as_bytes())?;
                Ok(before)
            }
            Command::Remove { key } => state.remove(key.as_bytes()),
        }
    }
}

/// Returns whether a key is reserved for the nodes themselves. Clients of the store can neither read nor write such keys.
#[must_use]
pub(crate) fn is_reserved(key: &str) -> bool {
    key.starts_with(RESERVED)
}

/// Prefix of reserved keys.
pub(crate) const RESERVED: &str = "\0blixard/";
