//! Makes small calls in memory with and without [`Access`], so that callgrind can count the instructions of the layer.
//!
//! `just check instructions access 1` prints the difference, and `layers 1` also adds `Trace` and `Measure`.
//! The method is that of `rpc/benches/path`.

use std::error::Error;

use blixard_rpc::{
    Channel, Dispatch, Memory, Peer, Result, Router,
    call::{Request, Response},
    iroh_service,
    middleware::{Measure, Trace},
    observe::Metrics,
};
use blixard_services::auth::{Access, Peers, Policy, Role};
use bytes::Bytes;

#[iroh_service(package = "bench.v1")]
trait Bench {
    async fn echo(&self, payload: Bytes) -> Result<Bytes>;
}

struct Answers;

impl Bench for Answers {
    async fn echo(&self, payload: Bytes) -> Result<Bytes> {
        Ok(payload)
    }
}

/// Gives calls the key of a known peer, as a transport does.
struct FromPeer(Router);

impl Dispatch for FromPeer {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        request.peer = Peer::Key([7; 32]);
        self.0.dispatch(request)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (way, calls) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `cargo bench` and `cargo test --benches` only check that the program runs.
        ["--bench" | "--test", ..] | [] => ("layers", 1000),
        [way @ ("access" | "layers" | "memory"), "1", calls] => (way, calls.parse()?),
        _ => return Err("access access|layers|memory 1 CALLS".into()),
    };
    let mut router = Router::new().add(BenchServer::new(Answers));
    if way != "memory" {
        let key = "07".repeat(32);
        let peers = format!("[peers.ada]\nkey = '{key}'\nroles = ['viewer']");
        let policy = Policy::new().needs("/bench.v1.Bench/Echo", Role::Viewer);
        router = router.layer(Access::new(Peers::parse(&peers, "peers.toml")?, policy));
    }
    if way == "layers" {
        router = router
            .layer(Trace::server())
            .layer(Measure::server(&Metrics::new()));
    }
    let client = BenchClient::new(Channel::new(Memory::new(FromPeer(router))));
    for _ in 0..calls {
        client.echo(Bytes::from_static(&[7; 64])).await?;
    }
    Ok(())
}
