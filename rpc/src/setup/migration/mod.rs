//! Moves services between gRPC and iroh: the gate on the server, and the dual channel on the client. `docs/runner.md` has the rules.

mod dual;
mod gate;
mod mode;
#[allow(
    unused,
    unreachable_pub,
    unnameable_types,
    reason = "lints see generated code only in this crate"
)]
mod probe;
mod strategy;

pub use dual::{DualChannel, DualConfig, DualStats, SideState, SideStats};
pub use gate::{Gate, Gated};
pub use mode::{Mode, Transport};
#[cfg(feature = "monitor")]
pub(crate) use probe::is_serving;
pub(crate) use probe::probe;
pub use strategy::{Carry, Migration, MigrationStrategy, Prefer};
