//! Makes small calls in memory with and without [`Access`], so that callgrind can count the instructions of the layer.
//!
//! `bash .ci/instructions access 1` prints the difference. The method is that of `rpc/benches/path`.

use std::error::Error;

use blixard_rpc::{
    Channel, Dispatch, Memory, Peer, Result, Router,
    call::{Request, Response},
    iroh_service,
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
    let (has_layer, calls) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `cargo bench` and `cargo test --benches` only check that the program runs.
        ["--bench" | "--test", ..] | [] => (true, 1000),
        [way @ ("access" | "memory"), "1", calls] => (way == "access", calls.parse()?),
        _ => return Err("access access|memory 1 CALLS".into()),
    };
    let mut router = Router::new().add(BenchServer::new(Answers));
    if has_layer {
        let key = "07".repeat(32);
        let peers = format!("[peers.ada]\nkey = '{key}'\nroles = ['viewer']");
        let policy = Policy::new().needs("/bench.v1.Bench/Echo", Role::Viewer);
        router = router.layer(Access::new(Peers::parse(&peers, "peers.toml")?, policy));
    }
    let client = BenchClient::new(Channel::new(Memory::new(FromPeer(router))));
    for _ in 0..calls {
        client.echo(Bytes::from_static(&[7; 64])).await?;
    }
    Ok(())
}
