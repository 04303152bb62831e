//! Connections of TCP, on the system's network and on the simulated one.

mod probe;
#[cfg(feature = "testing")]
mod simulated;

pub(super) use probe::Tcp;
#[cfg(feature = "testing")]
pub(super) use simulated::SimulatedTcp;
