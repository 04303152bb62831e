//! State that the handles and tasks of a transport share.

mod counts;
mod incoming_snapshot;
mod snapshot_directory;
mod transport;

pub(crate) use counts::{ClassCounts, Count, Refused};
pub(crate) use incoming_snapshot::{IncomingSnapshot, ReceivedData};
pub(crate) use transport::{Common, EventSink, Handle, PeerState, TransportState, lock};
