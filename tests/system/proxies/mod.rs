//! gRPC through nginx and Envoy, with clients in Python, Node and Rust, while servers restart. The clients are grpcio, grpc-js, unmodified
//! tonic and our own client.
//!
//! Every server, proxy and client is a process on loopback. `.ci/tools/install` installs the proxies and clients. A test whose program is
//! missing prints that it was skipped. The configurations of the proxies are in docs/PROXIES.md. Each test counts failed calls and expects
//! none.
//!
//! ```sh
//! cargo test --workspace --test system proxies                                                     # short rounds
//! PROXY_ROUNDS=8 cargo test --workspace --test system proxies -- --test-threads=1 --nocapture      # 20,000 calls or 8 restarts each, with figures
//! ```

mod clients;
mod crowd;
mod envoy;
mod nginx;
mod page;
mod program;
mod restart;
mod unix;

use blixard_harness::{folder, tools};

/// Returns the number of rounds of each test, from `PROXY_ROUNDS`.
fn rounds() -> usize {
    std::env::var("PROXY_ROUNDS").map_or(1, |rounds| {
        rounds.parse().expect("PROXY_ROUNDS is a number")
    })
}
