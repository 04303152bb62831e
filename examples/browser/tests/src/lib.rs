//! The services that the modules call on the native server.

use blixard_rpc::{Context, Result, Streaming, iroh_service};

/// ALPN of the echo without blixard-rpc, which uses one stream for each call.
pub const BARE_ALPN: &[u8] = b"bare-echo";

/// The request and the response of the benchmarks.
pub const PAYLOAD: [u8; 64] = [7; 64];

#[iroh_service]
pub trait Echo {
    async fn echo(&self, data: Vec<u8>) -> Result<Vec<u8>>;
}

#[iroh_service]
pub trait Probe {
    async fn count(&self, end: u32) -> Result<Streaming<u32>>;
    async fn sum(&self, numbers: Streaming<u32>) -> Result<u32>;
    async fn mirror(&self, numbers: Streaming<u32>) -> Result<Streaming<u32>>;
    /// Calls the `Echo` of the caller.
    async fn call_back(&self, cx: &Context, data: Vec<u8>) -> Result<Vec<u8>>;
    /// Holds a guard, and never answers.
    async fn hang(&self) -> Result<()>;
    /// Holds a guard until the deadline.
    #[rpc(oneway, deadline = "2s")]
    async fn linger(&self);
    /// Returns the number of handlers that hold a guard.
    async fn guards(&self) -> Result<u32>;
    /// Restarts the server, but not its relay.
    async fn restart(&self) -> Result<()>;
}

pub struct Echoing;

impl Echo for Echoing {
    async fn echo(&self, data: Vec<u8>) -> Result<Vec<u8>> {
        Ok(data)
    }
}

/// Makes `calls` calls in each of `callers` concurrent loops.
pub async fn load<E>(
    callers: u32,
    calls: u32,
    call: impl AsyncFn() -> Result<Vec<u8>, E>,
) -> Result<(), E> {
    let loops = (0..callers).map(async |_| {
        for _ in 0..calls {
            assert!(call().await? == PAYLOAD);
        }
        Ok(())
    });
    futures_util::future::try_join_all(loops).await.map(drop)
}
