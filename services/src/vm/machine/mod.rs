//! The state machine of a virtual machine. It performs no I/O: the current time is an argument, and actions are return values.
//!
//! ```text
//! Created -> Starting -> Running <-> Paused      Running | Paused -> Stopping -> Stopped -> Starting
//! any active -> Failed -> Starting               any active <-> Unknown
//! Created | Stopped | Failed -> Deleting -> gone
//!
//! sending node:   Running -> Migrating -> gone | Running
//!                 Created | Stopped | Failed -> Migrating -> gone | Stopped
//! receiving node: Migrating -> Running | Stopped | Deleting
//! ```
//!
//! [`Life`] keeps the requested state ([`DesiredState`](super::DesiredState)) separate from the current state
//! ([`VmState`](super::VmState)). A [`Request`] changes the requested state and starts a transition. An [`Observation`] reports what
//! happened to the machine. [`Life::settle`] makes one transition that needs no action, and [`Life::action`] returns the action to carry
//! out next. The caller records every transition before it makes the next one, so that watchers see every state.

mod life;
mod recovery;
mod step;
mod stop;

#[cfg(test)]
mod tests;

pub(crate) use life::Life;
pub(crate) use recovery::delay;
pub(crate) use step::{Action, Observation, Request};
pub(crate) use stop::{PRESS_INTERVAL, QUIT_TIME, StopPhase, StopPlan};
