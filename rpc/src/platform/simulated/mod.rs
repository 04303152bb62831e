//! Simulated hosts and their network, on one thread and on tokio's paused clock.
//!
//! All hosts share one runtime, so the clock jumps straight to the next timer. turmoil has a runtime
//! for each host, and must step all of them in each millisecond. The price is that a task belongs to
//! a host only if [`spawn`] has started it.

mod blocking;
mod port;
mod strays;
mod stream;
mod task;
mod tcp;
mod wire;
mod world;

pub(crate) use blocking::Blocking;
pub(crate) use port::{Listening, Network, Refused};
pub(crate) use stream::{Reader, Writer};
pub(crate) use task::{Handle, JoinSet, spawn, watched};
pub(crate) use tcp::SimulatedTcp;
pub(crate) use wire::{Ended, Protocol, Socket};
pub(crate) use world::{Process, Route, World};
