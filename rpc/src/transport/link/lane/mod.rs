//! A lane: one bidirectional stream that carries the frames of many small calls, coalesced into one write per wake-up.
//!
//! Both ends of a lane run the same [`Pump`]. It passes received frames to its [`Frames`] implementation and writes the frames in its
//! [`Outbox`]. The pump writes the queue whenever it runs, unless [`Frames::poll_batch`] or [`Frames::expects_frames`] asks it to wait.
//!
//! A stream of messages also begins on a lane: a [`LaneSender`] queues its frames, and an [`Inbox`] keeps them for their reader. The pump
//! never waits for that reader, because the stream has only a small credit. When that is used up, the rest takes a stream of its own.

mod inbox;
mod outbox;
mod pump;
mod sender;
mod shared_pump;

pub(super) use inbox::{Inbox, Inboxes, LaneBody};
pub(super) use outbox::{NotQueued, Outbox, Wake};
pub(super) use pump::{Frames, LaneEnd, Pump};
pub(super) use sender::{LaneSender, Sent};
pub(super) use shared_pump::SharedPump;
