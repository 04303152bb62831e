//! One-way calls: their queue, their flush and their order, on both sides.
//!
//! The typed client owns each call. It dispatches the request, returns when a transport reports that the request is queued, and leaves
//! the future to a [`Carrier`]. Layers, pools and dual channels therefore treat the call like a unary call. A transport has two duties: it waits
//! for the [turn](Delivery::turn) of the call, and it reports that the call is [queued](Delivery::queued) and [sent](Delivery::sent).
//!
//! | file | job |
//! |---|---|
//! | `delivery`, `carrier`, `backlog` | follow one call on the client, until the server has answered |
//! | `bundle` | lets the calls of a burst share one frame, and all of the above |
//! | `account`, `flush`, `flush_on_drop`, `exit` | tell the program what became of its calls |
//! | `queue`, `position` | decide when the client may send a call |
//! | `sequencer` | runs the handlers on a server one after the other |
//!
//! A request contains this state, so the code that handles requests is in other folders: in `client/oneway.rs`, in `transport/oneway.rs`,
//! and in `server/oneway.rs`, which joins both halves for a relay.

mod account;
mod backlog;
mod bundle;
mod carrier;
mod delivery;
mod exit;
mod flush;
mod flush_on_drop;
mod position;
mod queue;
mod sequencer;

pub(crate) use bundle::{
    MAX_BUNDLE_BYTES, MAX_BUNDLE_CALLS, OpenFrame, failed_after_begin, partly_failed,
};
pub(crate) use carrier::Carrier;
pub(crate) use delivery::Delivery;
pub(crate) use exit::notice_thread;
pub(crate) use flush::Deliveries;
pub(crate) use flush_on_drop::FlushOnDrop;
pub(crate) use position::Turn;
pub(crate) use sequencer::{Line, STALLED_AFTER, SequenceSlot, Sequencer, SlotGuard};
