//! Formats of the engine's messages.

use std::any::Any;

use openraft::{
    RaftTypeConfig, raft,
    type_config::alias::{LogIdOf, VoteOf},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::postcard::{Result, take_from_bytes, to_vec};
use crate::openraft::conversions::{self, HeartbeatResponse};

use super::{
    engine,
    part::{EntryPart, Part},
};

/// Message that can be encoded.
pub(crate) trait Encode {
    fn to_bytes(&self) -> Result<Vec<u8>>;
}

impl<T: Encode> Encode for &T {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        T::to_bytes(self)
    }
}

/// Message that can be decoded.
pub(crate) trait Decode: Sized {
    /// Returns the message at the start of `bytes`, and the bytes that follow it.
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])>;

    /// Returns the message. Bytes that follow it are ignored.
    fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Self::take_from(bytes).map(|(message, _)| message)
    }
}

type VotePart<C> = Part<VoteOf<C>>;
type LastPart<C> = Part<Option<LogIdOf<C>>>;

// Each type parameter is a `Part`. `V` is a vote, `L` a log id, `O` an optional log id, and `E` an entry.

#[derive(Serialize, Deserialize)]
struct VoteRequest<V, O> {
    vote: V,
    last: O,
    /// Whether the leader has asked the candidate to replace it.
    is_transfer: bool,
}

#[derive(Serialize, Deserialize)]
struct VoteResponse<V, O> {
    vote: V,
    is_granted: bool,
    last: O,
}

#[derive(Serialize, Deserialize)]
struct AppendRequest<V, O, E> {
    vote: V,
    /// Log id of the entry before the first one of the request.
    previous: O,
    entries: Vec<E>,
    committed: O,
}

#[derive(Serialize, Deserialize)]
enum AppendResponse<V, O> {
    Success,
    PartialSuccess(O),
    Conflict,
    HigherVote(V),
}

#[derive(Serialize, Deserialize)]
enum AppendError<V, L> {
    Conflict(L),
    HigherVote(V),
}

#[derive(Serialize, Deserialize)]
struct TransferRequest<V, O> {
    from: V,
    to: u64,
    last: O,
}

#[derive(Serialize, Deserialize)]
enum TransferError<V, O> {
    VoteChanged { expected: V, actual: V },
    LogNotFlushed { expected: O, actual: O },
}

impl<C: RaftTypeConfig> Encode for raft::VoteRequest<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&VoteRequest {
            vote: Part(&self.vote),
            last: Part(&self.last_log_id),
            is_transfer: conversions::is_transfer(self),
        })
    }
}

impl<C: RaftTypeConfig> Decode for raft::VoteRequest<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (it, rest): (VoteRequest<VotePart<C>, LastPart<C>>, _) = take_from_bytes(bytes)?;
        let mut request = Self::new(it.vote.0, it.last.0);
        if it.is_transfer {
            conversions::set_transfer(&mut request);
        }
        Ok((request, rest))
    }
}

impl<C: RaftTypeConfig> Encode for raft::VoteResponse<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&VoteResponse {
            vote: Part(&self.vote),
            is_granted: self.vote_granted,
            last: Part(&self.last_log_id),
        })
    }
}

impl<C: RaftTypeConfig> Decode for raft::VoteResponse<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (it, rest): (VoteResponse<VotePart<C>, LastPart<C>>, _) = take_from_bytes(bytes)?;
        Ok((
            Self {
                vote: it.vote.0,
                vote_granted: it.is_granted,
                last_log_id: it.last.0,
            },
            rest,
        ))
    }
}

impl<C: RaftTypeConfig> Encode for raft::AppendEntriesRequest<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&AppendRequest {
            vote: Part(&self.vote),
            previous: Part(&self.prev_log_id),
            entries: self.entries.iter().map(EntryPart::<C, _>::new).collect(),
            committed: Part(&self.leader_commit),
        })
    }
}

impl<C: RaftTypeConfig> Decode for raft::AppendEntriesRequest<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        type Entry<C> = EntryPart<C, <C as RaftTypeConfig>::Entry>;
        let (it, rest): (AppendRequest<VotePart<C>, LastPart<C>, Entry<C>>, _) =
            take_from_bytes(bytes)?;
        Ok((
            Self {
                vote: it.vote.0,
                prev_log_id: it.previous.0,
                entries: it.entries.into_iter().map(|entry| entry.0).collect(),
                leader_commit: it.committed.0,
            },
            rest,
        ))
    }
}

impl<C: RaftTypeConfig> Encode for HeartbeatResponse<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&match self {
            Self::Success => AppendResponse::Success,
            Self::PartialSuccess(last) => AppendResponse::PartialSuccess(Part(last)),
            Self::Conflict => AppendResponse::Conflict,
            Self::HigherVote(vote) => AppendResponse::HigherVote(Part(vote)),
        })
    }
}

impl<C: RaftTypeConfig> Decode for HeartbeatResponse<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (it, rest): (AppendResponse<VotePart<C>, LastPart<C>>, _) = take_from_bytes(bytes)?;
        Ok((
            match it {
                AppendResponse::Success => Self::Success,
                AppendResponse::PartialSuccess(last) => Self::PartialSuccess(last.0),
                AppendResponse::Conflict => Self::Conflict,
                AppendResponse::HigherVote(vote) => Self::HigherVote(vote.0),
            },
            rest,
        ))
    }
}

impl<C: RaftTypeConfig> Encode for raft::StreamAppendResult<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&match self {
            Ok(last) => Ok(Part(last)),
            Err(raft::StreamAppendError::Conflict(log_id)) => {
                Err(AppendError::Conflict(Part(log_id)))
            }
            Err(raft::StreamAppendError::HigherVote(vote)) => {
                Err(AppendError::HigherVote(Part(vote)))
            }
        })
    }
}

impl<C: RaftTypeConfig> Decode for raft::StreamAppendResult<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        type Failed<C> = AppendError<VotePart<C>, Part<LogIdOf<C>>>;
        let (it, rest): (std::result::Result<LastPart<C>, Failed<C>>, _) = take_from_bytes(bytes)?;
        Ok((
            match it {
                Ok(last) => Ok(last.0),
                Err(AppendError::Conflict(log_id)) => {
                    Err(raft::StreamAppendError::Conflict(log_id.0))
                }
                Err(AppendError::HigherVote(vote)) => {
                    Err(raft::StreamAppendError::HigherVote(vote.0))
                }
            },
            rest,
        ))
    }
}

impl<C: RaftTypeConfig<NodeId = u64>> Encode for raft::TransferLeaderRequest<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&TransferRequest {
            from: Part(self.from_leader()),
            to: *self.to_node_id(),
            last: Part(&self.last_log_id().cloned()),
        })
    }
}

impl<C: RaftTypeConfig<NodeId = u64>> Decode for raft::TransferLeaderRequest<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (it, rest): (TransferRequest<VotePart<C>, LastPart<C>>, _) = take_from_bytes(bytes)?;
        Ok((Self::new(it.from.0, it.to, it.last.0), rest))
    }
}

impl<C: RaftTypeConfig> Encode for raft::TransferLeaderResponse<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        use raft::TransferLeaderError::{LogNotFlushed, VoteChanged};

        to_vec(&match self {
            Ok(()) => Ok(()),
            Err(VoteChanged { expected, actual }) => Err(TransferError::VoteChanged {
                expected: Part(expected),
                actual: Part(actual),
            }),
            Err(LogNotFlushed { expected, actual }) => Err(TransferError::LogNotFlushed {
                expected: Part(expected),
                actual: Part(actual),
            }),
        })
    }
}

impl<C: RaftTypeConfig> Decode for raft::TransferLeaderResponse<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        use raft::TransferLeaderError::{LogNotFlushed, VoteChanged};

        type Failed<C> = TransferError<VotePart<C>, LastPart<C>>;
        let (it, rest): (std::result::Result<(), Failed<C>>, _) = take_from_bytes(bytes)?;
        Ok((
            it.map_err(|error| match error {
                TransferError::VoteChanged { expected, actual } => VoteChanged {
                    expected: expected.0,
                    actual: actual.0,
                },
                TransferError::LogNotFlushed { expected, actual } => LogNotFlushed {
                    expected: expected.0,
                    actual: actual.0,
                },
            }),
            rest,
        ))
    }
}

impl<C: RaftTypeConfig> Encode for raft::SnapshotResponse<C> {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&Part(&self.vote))
    }
}

impl<C: RaftTypeConfig> Decode for raft::SnapshotResponse<C> {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let (vote, rest): (VotePart<C>, _) = take_from_bytes(bytes)?;
        Ok((Self::new(vote.0), rest))
    }
}

/// First message of a snapshot: the vote of the leader, and the metadata of the snapshot.
impl<V: Any + Serialize, M: Any + Serialize> Encode for (&V, &M) {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        to_vec(&(Part(self.0), Part(self.1)))
    }
}

impl Encode for (engine::Vote, engine::SnapshotMeta) {
    fn to_bytes(&self) -> Result<Vec<u8>> {
        (&self.0, &self.1).to_bytes()
    }
}

impl<V: Any + DeserializeOwned, M: Any + DeserializeOwned> Decode for (V, M) {
    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        let ((vote, meta), rest): ((Part<V>, Part<M>), _) = take_from_bytes(bytes)?;
        Ok(((vote.0, meta.0), rest))
    }
}
