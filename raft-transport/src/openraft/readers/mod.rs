//! Decides whether all members can read a command, before the leader accepts it.
//!
//! Each member announces the id of its [program](program::id). A member with the leader's program reads what the leader reads, so such a
//! cluster needs no further message. The leader asks a member with another program, which answers by reading the command.
//!
//! A minority that is down must not block writes. Each program therefore also publishes an [`Outline`](outline::Outline) of its commands,
//! which members pass on in heartbeats and store with their log. The outline stands in for a member that does not answer.

mod check;
mod outline;
mod program;
mod question;
mod registry;
mod trace;

pub(super) use check::{check, check_entries};
pub(super) use program::{executable, require_program};
pub(super) use question::{Subject, answer};
pub(super) use registry::{Electors, Readers};
