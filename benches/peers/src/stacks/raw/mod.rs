//! Baselines without RPC, which show the upper limit of the performance.
//!
//! They have no services, methods, statuses, deadlines or cancellation. Most of them send the small
//! frames of many calls on one byte stream, with the code in `frame.rs` and `callers.rs`.

mod bare_h2;
mod callers;
mod frame;
mod iroh_headers;
mod iroh_inline;
mod iroh_lane;
mod iroh_streams;
mod iroh_tasks;
pub(crate) mod pipe;
mod tls;

pub(crate) use self::{
    bare_h2::bare_h2, iroh_headers::IrohHeaders, iroh_inline::IrohInline,
    iroh_streams::IrohStreams, iroh_tasks::IrohTasks, tls::Tls,
};
use self::{
    callers::{Callers, RawClient},
    frame::{Frames, HEADER_BYTES, Operation, answer},
};
