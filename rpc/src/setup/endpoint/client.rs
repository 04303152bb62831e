//! Creates the iroh endpoint of a client.

use std::{future::pending, time::Duration};

use iroh::{Endpoint, SecretKey};

use super::bind::{Lookups, Sockets, bind};
use crate::{
    message::Result,
    platform::{IS_BROWSER, Instant, sleep},
    transport::iroh::{EndpointHandle, NetworkConfig},
};

/// Binds the endpoint of a client, which is closed when it is no longer used.
pub(crate) async fn bind_client(
    key: SecretKey,
    network: &NetworkConfig,
    lookups: &Lookups,
) -> Result<EndpointHandle> {
    let endpoint = bind(key, network, Sockets::Port(0)).await?;
    // A lookup cannot be added to a second endpoint.
    let handle = if IS_BROWSER && lookups.is_empty() {
        let network = network.clone();
        EndpointHandle::owned(endpoint, move |old| after_outage(old, network.clone()))
    } else {
        EndpointHandle::owned(endpoint, |_| pending())
    };
    lookups.add_to(&handle.current())?;
    Ok(handle)
}

/// Returns a new endpoint when a relay works again, and `old` does not return to it. iroh backs off for
/// up to 32 seconds, and has no way to end that wait. A page has no other path meanwhile.
async fn after_outage(old: Endpoint, network: NetworkConfig) -> Endpoint {
    let metrics = &old.metrics().socket;
    let is_away = || metrics.relay_conns_success.get() == metrics.relay_conns_closed.get();
    let relays: Vec<_> = network.relay_map().urls();
    for relay in relays.iter().cycle() {
        sleep(RELAY_INTERVAL).await;
        let began = Instant::now();
        if is_away() && network.check_relay(&old, relay).await.is_ok() {
            // Calls in flight survive only on the old endpoint, which may just be connecting.
            sleep(RELAY_INTERVAL + began.elapsed()).await;
            if is_away()
                && metrics.relay_conns_failed.get() > 0
                && let Ok(new) = bind(old.secret_key().clone(), &network, Sockets::Port(0)).await
            {
                return new;
            }
        }
    }
    pending().await
}

const RELAY_INTERVAL: Duration = Duration::from_secs(3);
