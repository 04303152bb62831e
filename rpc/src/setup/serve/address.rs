//! Reads the address on which a server listens.

use std::net::{SocketAddr, ToSocketAddrs as _};

use crate::{
    message::{Result, Status},
    platform::Process,
};

/// Returns the address for a text such as `localhost:4919`. Prefers IPv4, which more clients have.
pub(super) fn resolve(address: &str) -> Result<SocketAddr> {
    if let Some(process) = Process::current()
        && let Some(Ok(port)) = address.trim().rsplit_once(':').map(|it| it.1.parse())
    {
        // A simulated host has one address.
        return Ok(SocketAddr::new(process.ip(), port));
    }
    let found = address.trim().to_socket_addrs().ok();
    found
        .and_then(|all| all.min_by_key(SocketAddr::is_ipv6))
        .ok_or_else(|| {
            Status::invalid_argument(format!(
                "{address:?} is not an address with a port, such as 127.0.0.1:50051"
            ))
        })
}
