//! [`Peer`]: state of another node during a transfer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use blixard_rpc::{Result, Status};
use iroh::{EndpointAddr, endpoint::Connection};
use tokio::task::AbortHandle;

use super::{
    network::Failed,
    pieces::{Bits, Pieces},
    plan::Has,
};
use crate::image::{
    messages::{LocateResponse, Source, SourceState},
    validate::{MAX_IMAGE_BYTES, Word, hex},
};

/// Node that has parts of the image or may have them.
pub(crate) struct Peer {
    pub(crate) address: EndpointAddr,
    pub(crate) state: PeerState,
    pub(crate) received: Arc<AtomicU64>,
    /// Number of consecutive failures.
    failures: u32,
    /// Reason why the node does not send data.
    pub(crate) why: Option<Status>,
    /// Latest response to `Locate`.
    response: Option<LocateResponse>,
    /// Task that waits for the next response to `Locate`.
    pub(crate) locate_task: Option<AbortHandle>,
    /// Whether the caller has named this node. Other nodes were reported by peers and may have only started to fetch
    /// the image.
    pub(crate) is_named: bool,
}

/// Whether a node can be used.
pub(crate) enum PeerState {
    /// The connection is being opened.
    Joining,
    Live(Connection),
    /// The node has failed, and is contacted again at this time.
    Paused(Instant),
    /// The node is not used again during this transfer.
    Excluded(SourceState),
}

impl Peer {
    pub(crate) fn new(address: EndpointAddr, is_named: bool) -> Self {
        Self {
            address,
            state: PeerState::Joining,
            received: Arc::default(),
            failures: 0,
            why: None,
            response: None,
            locate_task: None,
            is_named,
        }
    }

    /// Records that the caller has named this node, and its address.
    pub(crate) fn named(&mut self, address: EndpointAddr) {
        self.address = address;
        self.is_named = true;
    }

    pub(crate) fn connection(&self) -> Option<&Connection> {
        match &self.state {
            PeerState::Live(connection) => Some(connection),
            _ => None,
        }
    }

    pub(crate) fn is_excluded(&self) -> bool {
        matches!(self.state, PeerState::Excluded(_))
    }

    /// Stores the latest response to `Locate`.
    pub(crate) fn set_response(&mut self, response: LocateResponse) {
        self.response = Some(response);
    }

    /// Returns whether the node has the complete image according to its latest response. If the node has not
    /// responded to `Locate`, it is assumed to have the image if the caller has named it.
    fn has_all(&self) -> bool {
        let response = self.response.as_ref();
        response.map_or(self.is_named, |response| response.complete)
    }

    /// Returns the pieces that the node has.
    pub(crate) fn has(&self, pieces: Pieces) -> Has {
        if self.has_all() {
            return Has::All;
        }
        let response = self.response.as_ref().filter(|response| {
            response.size_bytes == pieces.size_bytes && response.piece_bytes == pieces.piece_bytes
        });
        let read = |of: fn(&LocateResponse) -> &[u8]| {
            let read = response.and_then(|response| Bits::read(of(response), pieces));
            read.unwrap_or_else(|| Bits::none(pieces))
        };
        Has::Some {
            here: read(|response| &response.pieces),
            coming: read(|response| &response.coming),
        }
    }

    /// Returns whether the node has the first and the last piece.
    pub(crate) fn has_ends(&self) -> bool {
        let size_bytes = self
            .response
            .as_ref()
            .map_or(0, |response| response.size_bytes);
        let pieces = Pieces::of(size_bytes.clamp(1, MAX_IMAGE_BYTES));
        match self.has(pieces) {
            Has::All => true,
            Has::Some { here, .. } => here.has(0) && here.has(pieces.count() - 1),
        }
    }

    /// Returns whether the node is fetching the image itself.
    pub(crate) fn fetches(&self) -> bool {
        self.response
            .as_ref()
            .is_some_and(|response| !response.complete)
    }

    /// Records that the node has sent data, and resets its failures.
    pub(crate) fn delivered(&mut self) {
        self.failures = 0;
        self.why = None;
    }

    /// Counts a piece that the node reported but does not have. Returns `false` if this has happened too often.
    /// Otherwise the node stays in use and will report its pieces again.
    pub(crate) fn misses(&mut self) -> bool {
        self.failures += 1;
        self.failures < MAX_MISSES && self.fetches()
    }

    /// Stops using the node, for some time or for the whole transfer.
    ///
    /// # Errors
    ///
    /// Returns an error if the failure was caused by this node.
    pub(crate) fn failed(&mut self, failed: Failed) -> Result<()> {
        let (state, why) = match failed {
            Failed::Local(status) => return Err(status),
            Failed::Lied => {
                let why = Status::data_loss("what it sent was not what was asked for");
                (PeerState::Excluded(SourceState::Lied), why)
            }
            // A node that was reported by peers may have only started to fetch the image, and may provide it later.
            Failed::Refused(why) if self.is_named => {
                (PeerState::Excluded(SourceState::Refused), why)
            }
            Failed::Refused(why) => (PeerState::Paused(Instant::now() + LONG_PAUSE), why),
            Failed::Missing | Failed::Silent(_) if self.is_excluded() => return Ok(()),
            Failed::Missing | Failed::Silent(_) => {
                let why = match failed {
                    Failed::Silent(why) => Status::unavailable(why),
                    _ => Status::not_found("it does not have the image, or this part of it"),
                };
                self.failures = self.failures.saturating_add(1);
                let pause = PAUSE * 2_u32.pow(self.failures.min(3) - 1);
                (PeerState::Paused(Instant::now() + pause), why)
            }
        };
        self.state = state;
        self.why = Some(why);
        if let Some(locate_task) = self.locate_task.take() {
            locate_task.abort();
        }
        Ok(())
    }

    /// Returns the state of the node for progress messages.
    pub(crate) fn source(&self, key: &Word) -> Source {
        Source {
            key: hex(key),
            received_bytes: self.received.load(Ordering::Relaxed),
            state: match &self.state {
                PeerState::Joining => SourceState::Unspecified,
                PeerState::Live(_) => SourceState::Giving,
                PeerState::Paused(_) => SourceState::Silent,
                PeerState::Excluded(state) => *state,
            },
            message: match &self.why {
                Some(why) => why.message().to_owned(),
                None => String::new(),
            },
        }
    }
}

/// Number of missing pieces after which a node is paused.
const MAX_MISSES: u32 = 8;
/// Time until a node that did not respond is contacted again. The time doubles up to two seconds,
/// so that a transfer continues soon after an outage.
const PAUSE: Duration = Duration::from_millis(500);
const LONG_PAUSE: Duration = Duration::from_secs(4);
