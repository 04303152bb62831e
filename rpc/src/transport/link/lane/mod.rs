//! A lane: one bidirectional stream that carries the frames of many small calls, coalesced into one write per wake-up.
//!
//! Both ends of a lane run the same [`Pump`]. It passes received frames to its [`Frames`] implementation and writes the frames in its
//! [`Outbox`]. The pump writes the queue whenever it runs, unless [`Frames::poll_batch`] or [`Frames::expects_frames`] asks it to wait.

mod outbox;
mod pump;
mod shared_pump;

pub(super) use outbox::{NotQueued, Outbox, Wake};
pub(super) use pump::{Frames, LaneEnd, Pump};
pub(super) use shared_pump::SharedPump;
