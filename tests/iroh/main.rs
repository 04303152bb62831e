//! Calls over real iroh connections: their life cycle, their limits, and faults of peers and paths.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod beside;
mod bottleneck;
mod faults;
mod lifecycle;
mod pool;
mod process;
mod shapes;
mod shares;
mod version_skew;
