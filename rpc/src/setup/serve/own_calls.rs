//! The calls that a server makes with its own key and sockets, to other peers and to itself.

use tokio_util::sync::CancellationToken;

use crate::{
    call::{Channel, Request},
    message::Status,
    middleware::{Next, from_fn},
    server::Router,
    setup::connect::{LocalServer, shared_pool},
    transport::memory::Memory,
};

use super::iroh::ServedIroh;

/// Returns the key, the sockets and the services of a server that serves iroh.
pub(super) fn local_server(
    iroh: &ServedIroh,
    router: &Router,
    stop: &CancellationToken,
) -> LocalServer {
    let dialler = iroh.port.dialler(iroh.network.as_ref());
    let router = router.clone().with_shutdown(iroh.server.shutdown_signal());
    LocalServer {
        key: iroh.key,
        services: in_memory(router, stop.clone()),
        connect_to_self,
        connect_to_peer: shared_pool(dialler.clone()),
        dialler,
    }
}

fn connect_to_self(server: &LocalServer, offer: Option<&Router>) -> Channel {
    let key = server.key;
    let (mut memory, mut peers) = (Memory::new(server.services.clone()), None);
    if let Some(offer) = offer {
        memory = memory.offer_to(key, offer.clone());
        // The server lists itself only if it can call itself back.
        peers.clone_from(&server.services.peers);
    }
    Channel::new(memory.join(&peers.unwrap_or_default(), key))
}

/// Returns the router for the calls of a server to itself.
fn in_memory(router: Router, stop: CancellationToken) -> Router {
    let until_stopped = from_fn(move |request: Request, next: Next| {
        let has_stopped = stop.is_cancelled();
        async move {
            if has_stopped {
                return Err(Status::unavailable("the server was shut down").with_not_accepted());
            }
            next.run(request).await
        }
    });
    router.layer(until_stopped)
}
