//! [`PoolConfig`]: limits and timeouts of a pool.

use std::time::Duration;

use crate::platform::Backoff;

/// Limits and timeouts of a [`Pool`](super::Pool).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolConfig {
    /// Maximum duration of one attempt to connect. The connectors of iroh and gRPC have limits of their own. The default is 20 seconds.
    pub connect_timeout: Duration,
    /// Delay between failed attempts to connect. Calls fail immediately during the delay. The default is 100 ms, doubling up to 10
    /// seconds.
    ///
    /// Each delay varies at random. A channel that offers services also waits before its first attempt after a lost connection.
    pub backoff: Backoff,
    /// Minimum age at which a connection counts as stable. A connection that ends earlier and has answered no call is replaced
    /// immediately up to 100 times in a row. After that, each such connection counts as a failed attempt, so that a server that closes
    /// all connections is not dialled in a loop. The default is 1 second.
    pub stable_after: Duration,
    /// Time after which a connection without calls is closed. [`Duration::MAX`] keeps idle connections open. The default is 300 seconds.
    pub idle_timeout: Duration,
    /// Maximum number of connections that are open or being opened. When the limit is reached, a new connection replaces the connection
    /// that has been idle for the longest time. The default is 1024.
    pub max_connections: usize,
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(20),
            backoff: Backoff {
                first: Duration::from_millis(100),
                longest: Duration::from_secs(10),
            },
            stable_after: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(300),
            max_connections: 1024,
        }
    }
}
