//! Shared code of the baselines, which send small frames of many calls on one byte stream.
//!
//! The baselines have no services, methods, statuses, deadlines or cancellation. They show the upper limit of the performance.

mod callers;
mod frame;
pub(crate) mod iroh_lane;

pub(crate) use callers::{Callers, RawClient};
pub(crate) use frame::{Frames, HEADER_BYTES, Operation, answer};
