//! [`Rare`]: the state that few calls have, grouped by the code that owns it.

use std::sync::{Arc, Weak};

use tokio::sync::mpsc;

use crate::{
    call::{
        oneway::{Delivery, SequenceSlot},
        shutdown::Subscribed,
    },
    message::{
        Status,
        agreement::{Claim, Verdicts},
    },
};

/// A call allocates this value when one of its fields is first set.
#[derive(Clone, Default)]
pub(crate) struct Rare {
    pub(crate) schema: SchemaCheck,
    pub(crate) oneway: Oneway,
    pub(crate) streams: Streams,
    pub(crate) purpose: Purpose,
    /// Whether the call has passed a proxy, whose connection many callers share.
    pub(crate) is_forwarded: bool,
    /// The use of a tower layer that the call has entered. It follows the request to another task, as in tower's `Buffer`.
    #[cfg(feature = "grpc")]
    pub(crate) tower: Option<TowerId>,
}

/// What a server needs to compare the caller's types with its own. See [`agreement`](crate::message::agreement).
#[derive(Clone, Default)]
pub(crate) struct SchemaCheck {
    /// The claim about the caller's types, if it does not follow from the descriptor of the method.
    pub(crate) claim: Option<Claim>,
    /// Verdicts that outlive the server that judges the claim.
    pub(crate) verdicts: Option<Arc<Verdicts>>,
    /// Whether a router has `tolerate_schema_conflicts`.
    pub(crate) tolerates_conflicts: bool,
    /// Takes a request for the caller's outline past the layers.
    pub(crate) questions: Option<mpsc::Sender<Status>>,
    /// Whether the caller has written serde values as JSON, whose types nothing has checked.
    pub(crate) is_plain_json: bool,
}

/// The two halves of a one-way call.
#[derive(Clone, Default)]
pub(crate) struct Oneway {
    /// Follows the call on the client. Weak, because a handler in the same process may keep its context for ever.
    pub(crate) delivery: Option<Weak<Delivery>>,
    /// Orders the call on the server.
    pub(crate) slot: Option<Arc<SequenceSlot>>,
}

/// Tells a transport when the streams of a call end.
#[derive(Clone, Default)]
pub(crate) struct Streams {
    /// Set by a handler whose response stream ends at the shutdown.
    pub(crate) subscribed: Option<Subscribed>,
    /// Whether the requests are still sent after the response has ended or was dropped.
    pub(crate) keeps_sending: bool,
    /// Whether the transport sends the head of the response only after it has asked for the first messages.
    pub(crate) holds_head: bool,
}

/// The reason for a request. The framework makes some requests only to learn how they are answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client calls a handler.
    #[default]
    Call,
    /// A server asks its rule about a connection, and no client has made the call.
    Question,
    /// The call passes the layers, and then fails with `INVALID_ARGUMENT` instead of reaching a service.
    #[cfg(feature = "grpc-connect")]
    DryRun,
    /// A client tests how a gRPC server refuses calls.
    #[cfg(feature = "grpc")]
    Probe,
}

/// Identifies one use of a tower layer, among the routers and channels that share the layer.
#[cfg(feature = "grpc")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TowerId(pub(crate) u64);
