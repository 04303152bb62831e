//! Tools for tests: deterministic simulation, fault injection, and a conformance suite for transports.

pub mod conformance;
mod faults;
#[cfg(feature = "testing")]
mod simulation;

pub use faults::{Faults, Faulty, Injected};
#[cfg(feature = "testing")]
pub use simulation::{Host, Program, Simulation, simulate, spawn};
