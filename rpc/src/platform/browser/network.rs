//! iroh without sockets. The browser resolves the names of relays, and checks their certificates.

use std::{net::SocketAddr, sync::Once};

use futures_util::FutureExt as _;
use iroh::{Endpoint, RelayUrl, SecretKey, endpoint::Builder};
use iroh_relay::client::{ClientBuilder, DialError};
use rustls_pki_types::CertificateDer;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use web_sys::{
    EventTarget, js_sys,
    wasm_bindgen::{JsCast as _, closure::Closure},
};

use super::task::spawn;

pub(crate) type QuicInstant = n0_future::time::Instant;

pub(crate) type LookupStream<T> = futures_core::stream::LocalBoxStream<'static, T>;

/// Moves the future to a task, because values of JavaScript are not `Send`.
pub(crate) fn sendable<T: Send + 'static>(
    future: impl Future<Output = T> + 'static,
) -> impl Future<Output = T> + Send {
    AbortOnDropHandle::new(spawn(future))
        .map(|output| output.expect("only its handle aborts the task"))
}

pub(crate) fn with_sockets(
    builder: Builder,
    _required: SocketAddr,
    _optional: Option<SocketAddr>,
) -> Result<Builder, String> {
    Ok(builder)
}

pub(crate) fn bound_sockets(_: &Endpoint) -> Vec<SocketAddr> {
    Vec::new()
}

pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    Vec::new()
}

pub(crate) fn relay_client(_: &Endpoint, relay: RelayUrl) -> Result<ClientBuilder, String> {
    Ok(ClientBuilder::new(relay, SecretKey::generate()))
}

pub(crate) const fn is_dns_error(_: &DialError) -> bool {
    false
}

/// Resolves when the page is closed, reloaded or left. Tasks run once more then, but timers do not.
pub(crate) async fn page_hidden() {
    static HIDDEN: Notify = Notify::const_new();
    static LISTENS: Once = Once::new();
    LISTENS.call_once(|| {
        let listener = Closure::<dyn Fn()>::new(|| HIDDEN.notify_waiters()).into_js_value();
        // Fails outside of a browser, as in Node.
        let _ = js_sys::global()
            .unchecked_into::<EventTarget>()
            .add_event_listener_with_callback("pagehide", listener.unchecked_ref());
    });
    HIDDEN.notified().await;
}

pub(crate) const fn without_sockets(builder: Builder) -> Builder {
    builder
}

pub(crate) const fn without_public_dns(builder: Builder) -> Builder {
    builder
}

pub(crate) fn limit_to_one_hop(_: &std::net::UdpSocket) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}
