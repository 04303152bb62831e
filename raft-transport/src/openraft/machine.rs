//! [`Machine`]: the replicated state machine that applications implement. It applies commands to an ordered map of byte strings.

use std::{
    cmp::Ordering,
    fmt::{self, Debug, Display, Formatter},
    io,
    marker::PhantomData,
};

use openraft::{RaftTypeConfig, impls, vote::RaftLeaderId};
use serde::{Serialize, de::DeserializeOwned};

use super::{conversions::Payload, state::State};
use crate::MAX_PAYLOAD_BYTES;

/// Maximum size of an encoded [`Command`](Machine::Command), in bytes.
pub const MAX_COMMAND_BYTES: usize = MAX_PAYLOAD_BYTES - 4096;

/// Replicated state machine that applies commands to a map of byte strings.
///
/// All members apply the same commands in the same order. `apply` must therefore be deterministic: it must not depend on the time, on
/// random numbers or on the iteration order of a `HashMap`.
///
/// ```
/// use blixard_raft_transport::openraft::{Machine, State};
///
/// /// Counts how often each name was sent.
/// struct Counters;
///
/// impl Machine for Counters {
///     type Command = String;
///     type Answer = u64;
///
///     fn apply(&self, state: &mut State<'_>, name: String) -> std::io::Result<u64> {
///         let count = state.get(name.as_bytes())?.map_or(0, |it| u64::from_be_bytes(it.try_into().unwrap_or_default())) + 1;
///         state.put(name.as_bytes(), &count.to_be_bytes())?;
///         Ok(count)
///     }
/// }
/// ```
pub trait Machine: Send + Sync + 'static {
    /// Command of a client: a serde type or a `#[message]`, at most [`MAX_COMMAND_BYTES`] long.
    ///
    /// Commands are stored with the names of their fields and variants, so later versions can add some. Write them with
    /// [`Cluster::write`](super::Cluster::write), which refuses a command that a member could not read.
    type Command: Clone + Debug + Display + Serialize + DeserializeOwned + Send + Sync + 'static;
    /// Response to a command. The default value is the response to entries without a command: the first entry of a leader, and membership
    /// changes.
    type Answer: Default + Debug + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Applies one command.
    ///
    /// # Errors
    ///
    /// Returns the errors of `state`. An error stops this member. To reject a command, return an [`Answer`](Self::Answer) instead.
    fn apply(&self, state: &mut State<'_>, command: Self::Command) -> io::Result<Self::Answer>;
}

/// Type configuration of openraft for a [`Machine`]. Members have numeric ids, a term has one leader, and a node contains its address.
pub struct Types<M>(PhantomData<fn() -> M>);

impl<M: Machine> RaftTypeConfig for Types<M> {
    type D = M::Command;
    type R = M::Answer;
    type NodeId = u64;
    type Node = impls::BasicNode;
    type Term = u64;
    type LeaderId = impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Payload = Payload<M::Command>;
    type Membership = openraft::Membership<u64, impls::BasicNode>;
    type MembershipEdit = openraft::ChangeMembers<u64, impls::BasicNode>;
    type Entry = impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    #[cfg(feature = "testing")]
    type AsyncRuntime = super::runtime::Runtime;
    #[cfg(not(feature = "testing"))]
    type AsyncRuntime = impls::TokioRuntime;
    type Responder<T>
        = impls::ProgressResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = impls::BoxedErrorSource;
}

// Implemented manually, because a derive would require the same traits of the machine.
impl<M> Clone for Types<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M> Copy for Types<M> {}

impl<M> Default for Types<M> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<M> Debug for Types<M> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}

impl<M> PartialEq for Types<M> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<M> Eq for Types<M> {}

impl<M> PartialOrd for Types<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<M> Ord for Types<M> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

/// Machine without state, for tests of the storage and the formats.
#[cfg(test)]
pub(super) struct Nothing;

#[cfg(test)]
impl Machine for Nothing {
    type Command = String;
    type Answer = ();

    fn apply(&self, _: &mut State<'_>, _: String) -> io::Result<()> {
        Ok(())
    }
}
