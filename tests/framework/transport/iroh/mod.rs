//! Calls over real iroh connections: their life cycle, their limits, and faults of peers and paths.

mod beside;
mod bottleneck;
mod distance;
mod faults;
mod hostile;
mod lifecycle;
mod network;
mod pool;
mod process;
mod shapes;
mod shares;
mod version_skew;
