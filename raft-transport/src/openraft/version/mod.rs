//! The differences between the supported versions of openraft. Both files export the same names.
//!
//! The formats do not depend on the version, so members with both versions can form one cluster.

#[cfg(feature = "openraft")]
mod alpha;
#[cfg(not(feature = "openraft"))]
mod stable;

#[cfg(feature = "openraft")]
use alpha as current;
#[cfg(not(feature = "openraft"))]
use stable as current;

pub use current::StandardMembership;
pub(super) use current::{
    AppendResult, HeartbeatResponse, HeartbeatResult, Payload, SnapshotMeta, StoredMembership,
    authorize_transfer, from_append, from_heartbeat, is_transfer, set_transfer, to_append,
    to_heartbeat,
};
