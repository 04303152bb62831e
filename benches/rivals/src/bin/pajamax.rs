//! Server for `Echo` and `Start` on pajamax, with one synchronous thread per connection.
//!
//! pajamax is a ceiling, because it implements only a part of HTTP/2:
//!
//! - Handlers receive no metadata and cannot yield, so `Start` always sets `running`.
//! - A request must arrive in one DATA frame. The connection window is fixed at 65,535 bytes, and a
//!   client splits the request that exhausts the window. The requests in flight on a connection
//!   must stay below 48 KiB, because up to 16 KiB of the window returns after the responses.

use std::{fs, io, net::SocketAddr, thread, time::Duration};

use blixard_rivals::{MAX_STREAMS, announce_and_wait};
use nix::sys::socket::{SockaddrIn, getsockname, getsockopt, setsockopt, sockopt};
use pajamax::{PajamaxService, error::Error, local_build_response};
use prost::Message;

#[allow(dead_code)]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/bench.v1.rs"));
}

fn main() -> io::Result<()> {
    let server = thread::spawn(|| {
        pajamax::Config::new()
            .max_concurrent_connections(MAX_CONNECTIONS)
            .max_concurrent_streams(MAX_STREAMS.into())
            .idle_timeout(IDLE_TIMEOUT)
            .add_service(Bench)
            .serve("127.0.0.1:0")
    });
    while !server.is_finished() {
        if let Some(address) = configure_listener()? {
            announce_and_wait(address);
        }
        thread::sleep(Duration::from_millis(1));
    }
    server.join().expect("the server does not panic")
}

struct Bench;

// pajamax-build 0.3, the newest generator, emits code that pajamax 0.4 does not accept.
impl PajamaxService for Bench {
    fn route(&self, path: &[u8]) -> Option<usize> {
        match path {
            b"/bench.v1.Bench/Echo" => Some(ECHO),
            b"/bench.v1.Bench/Start" => Some(START),
            _ => None,
        }
    }

    fn handle(&self, method: usize, request: &[u8], stream: u32) -> Result<(), Error> {
        if method == ECHO {
            return local_build_response(stream, Ok(proto::Payload::decode(request)?));
        }
        let mut machine = proto::Machine::decode(request)?;
        machine.running = true;
        local_build_response(stream, Ok(machine))
    }

    fn is_dispatch_mode(&self) -> bool {
        false
    }
}

/// Sets TCP_NODELAY on the listener of this process and returns its address, once it exists.
///
/// pajamax neither exposes its sockets nor sets the option. Accepted connections inherit it.
fn configure_listener() -> io::Result<Option<SocketAddr>> {
    for entry in fs::read_dir("/proc/self/fd")? {
        if let Ok(fd) = entry?.file_name().to_string_lossy().parse()
            && getsockopt(fd, sockopt::AcceptConn) == Ok(true)
        {
            setsockopt(fd, sockopt::TcpNoDelay, &true)?;
            return Ok(Some(SocketAddr::V4(getsockname::<SockaddrIn>(fd)?.into())));
        }
    }
    Ok(None)
}

const ECHO: usize = 0;
const START: usize = 1;
const MAX_CONNECTIONS: usize = 1024;
/// Keeps connections open while the benchmark measures other servers.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
