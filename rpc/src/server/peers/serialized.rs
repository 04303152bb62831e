//! Serializes connected peers and their states, for dashboards.

use serde::{Serialize, Serializer};

use super::{registry::ConnectedPeers, session::Session};
use crate::call::connection::{ChannelState, NetworkPath};

/// A list of the [sessions](ConnectedPeers::sessions).
impl Serialize for ConnectedPeers {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.sessions().serialize(out)
    }
}

/// An object with `peer`, `state`, `is_callable` and `age_seconds`. The values of the session are left out, because they may be secret.
impl Serialize for Session {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Session<'a> {
            peer: &'a crate::call::Peer,
            state: &'static str,
            is_callable: bool,
            age_seconds: u64,
        }
        Session {
            peer: self.peer(),
            state: self.state_name(),
            is_callable: self.is_callable(),
            age_seconds: self.lifecycle().since.elapsed().as_secs(),
        }
        .serialize(out)
    }
}

impl Session {
    pub(crate) fn state_name(&self) -> &'static str {
        match self.lifecycle().state(NetworkPath::Other) {
            ChannelState::Connecting => "admitting",
            ChannelState::Connected { .. } => "ready",
            ChannelState::Silent => "silent",
            _ => "draining",
        }
    }
}
