//! Server for `Echo` and `Start` on ntex-grpc, with one worker.
//!
//! ntex's default runtime uses io_uring where the kernel allows it, and epoll otherwise.

use std::{convert::Infallible, io, thread};

use blixard_rivals::{MAX_STREAMS, announce_and_wait};
use ntex_grpc::server::{GrpcServer, Request, ServerError, ServerRequest, ServerResponse};
use ntex_service::{ServiceFactory, cfg::SharedCfg};

use proto::{Machine, Payload};

include!(concat!(env!("OUT_DIR"), "/ntex_module.rs"));

fn main() -> io::Result<()> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let system = ntex_rt::System::build().build(ntex_net::DefaultRuntime);
    system.block_on(async move {
        let h2 = ntex_h2::ServiceConfig::new().set_max_concurrent_streams(MAX_STREAMS.into());
        let config = SharedCfg::new("bench").add(h2);
        // ntex sets TCP_NODELAY on every connection.
        let server = ntex_server::net::build()
            .workers(1)
            .disable_signals()
            .listen("bench", listener, config, async |_| GrpcServer::new(Bench))?
            .run();
        thread::spawn(move || announce_and_wait(address));
        server.await
    })
}

struct Bench;

#[ntex_grpc::server(proto::Bench)]
impl Bench {
    #[method(Echo)]
    async fn echo(&self, payload: Payload) -> Payload {
        payload
    }

    #[method(Start)]
    async fn start(&self, mut request: Request<Machine>) -> Machine {
        request.message.running = !request.headers.contains_key("x-dry-run");
        ntex_util::task::yield_to().await;
        request.message
    }
}

impl ServiceFactory<(), ServerRequest> for Bench {
    type Res = ServerResponse;
    type Error = ServerError;
    type Service = Self;
    type InitError = Infallible;

    async fn create(&self, (): &()) -> Result<Self, Infallible> {
        Ok(Self)
    }
}
