//! [`Gate`]: a server layer that accepts calls only on the transports that carry their service, and redirects other calls.

use std::{future::ready, sync::Arc};

use super::{mode::Transport, strategy::Migration};
use crate::{
    call::{BoxFuture, Dispatch, Layer, Request, Response},
    message::{Metadata, Result, Status},
    server::Router,
};

/// Metadata key of a redirect. The value is the [`Transport::name`] of the transport that carries the service.
pub(super) const CARRIED_BY: &str = "blixard-carried-by";

/// Metadata key of a redirect. The value is the number of changes of the server's [`Migration`].
const REVISION: &str = "blixard-migration-revision";

/// Server layer that enforces a [`Migration`] on one transport.
///
/// If this transport does not carry the service of a new call, the gate answers with `UNAVAILABLE`, marked as not accepted, and names the
/// transport that carries the service. A [`DualChannel`](super::DualChannel) follows this redirect. Calls that have passed the gate are not
/// affected by later changes.
///
/// [`ServiceRunner`](crate::runner::ServiceRunner) adds a gate for each transport. It redirects only callers that may call the method, so that
/// others do not learn which services exist. If you add a gate yourself, add it before the layer that checks the callers.
#[derive(Clone, Debug)]
pub struct Gate {
    transport: Transport,
    migration: Migration,
    /// Router whose layers decide who may call a method.
    router: Option<Router>,
}

impl Gate {
    /// Creates a gate that enforces `migration` on calls that arrive over `transport`.
    #[must_use]
    pub const fn new(transport: Transport, migration: Migration) -> Self {
        Self {
            transport,
            migration,
            router: None,
        }
    }

    /// Passes calls that the layers of `router` deny to these layers, instead of redirecting them.
    #[cfg_attr(
        not(any(feature = "iroh", feature = "grpc")),
        allow(dead_code, reason = "a runner without a transport serves nothing")
    )]
    pub(crate) fn for_callers_of(mut self, router: &Router) -> Self {
        self.router = Some(router.clone());
        self
    }

    fn admit(&self, request: &Request) -> Result<()> {
        // Web routes exist only over HTTP.
        if request.is_for_route() {
            return Ok(());
        }
        // The router rejects unknown methods, on every transport.
        let service = match request.method.descriptor() {
            Some(method) => Some(method.service().name),
            None => self
                .router
                .as_ref()
                .and_then(|it| it.undescribed_at(request.method.path())),
        };
        let Some(service) = service else {
            return Ok(());
        };
        match self.migration.moved_from(self.transport, service) {
            Some(revision) if !self.is_denied(request) => Err(self.redirect(service, revision)),
            _ => Ok(()),
        }
    }

    /// Returns whether a layer behind this gate denies the call.
    fn is_denied(&self, request: &Request) -> bool {
        let router = self.router.as_ref();
        router.is_some_and(|router| !router.permits(&request.peer, request.method.path()))
    }

    #[cold]
    fn redirect(&self, service: &str, revision: u64) -> Status {
        let carrier = self.transport.other();
        let mut metadata = Metadata::new();
        for (key, value) in [
            (CARRIED_BY, carrier.name()),
            (REVISION, &revision.to_string()),
        ] {
            metadata.append(key, value).expect("the values are text");
        }
        Status::unavailable(format!(
            "{service} is not carried by {} any more: call it over {carrier}",
            self.transport
        ))
        .with_metadata(metadata)
        .with_not_accepted()
    }
}

/// Returns the transport to which a [`Gate`] redirects the call. A redirect that a handler has received from another server and passed on
/// is marked as accepted. It does not concern this client.
pub(super) fn carried_by(status: &Status) -> Option<Transport> {
    if status.was_accepted() {
        return None;
    }
    // Most statuses have no metadata, so that this lookup is cheap.
    Transport::from_name(status.metadata().get(CARRIED_BY)?)
}

/// Returns the revision of the strategy that caused a redirect.
pub(super) fn revision(status: &Status) -> Option<u64> {
    carried_by(status)?;
    status.metadata().get(REVISION)?.parse().ok()
}

impl Layer for Gate {
    type Dispatch<D: Dispatch> = Gated<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Gated<D> {
        Gated {
            inner: Arc::new(inner),
            gate: self.clone(),
        }
    }
}

/// A [`Dispatch`] behind a [`Gate`].
#[derive(Debug)]
pub struct Gated<D> {
    inner: Arc<D>,
    gate: Gate,
}

impl<D: Dispatch> Dispatch for Gated<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.gate.admit(&request)?;
        self.inner.dispatch(request).await
    }

    // Boxed calls are forwarded as they are, so that they are boxed only once.

    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        match self.gate.admit(&request) {
            Ok(()) => self.inner.dispatch_boxed(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn dispatch_owned(self: &Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>> {
        match self.gate.admit(&request) {
            Ok(()) => self.inner.dispatch_owned(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
