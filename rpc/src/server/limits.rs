//! The part of a [`Router`] in the limits of its servers: the total of memory, the rules for reserves, and the gauges.

#[cfg(any(feature = "iroh", feature = "grpc"))]
use std::sync::Arc;

#[cfg(any(feature = "iroh", feature = "grpc"))]
use super::admission::{Admission, Caller, ClientGroup, Gauge, ServerLimits};
use super::{admission::Rules, router::Router};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::call::Terminal as _;
use crate::call::{Peer, Standing};

impl Router {
    /// Sets the total memory that callers can make the server hold for their requests, on all transports together. The default is 1000 MiB,
    /// or four times the [limit for a message](Self::limits) if that is more.
    ///
    /// A request counts as it was received, decompressed and decoded, until its call ends. A message of a stream counts until the handler
    /// asks for the next one. Calls beyond the total fail with `RESOURCE_EXHAUSTED`. Each caller may use as much as remains free, so one
    /// caller gets half of the total. Critical methods have a reserve on top.
    ///
    /// Clones that are made afterwards share the total.
    #[must_use]
    pub fn max_inbound_bytes(mut self, max: usize) -> Self {
        self.shared.set_inbound_bytes(max);
        self
    }
}

#[cfg(any(feature = "iroh", feature = "grpc"))]
impl Router {
    /// Returns the admission of a server, and the router that passes its shutdown to the handlers.
    pub(crate) fn with_admission(self, limits: ServerLimits) -> (Admission, Arc<Self>) {
        self.shared
            .memory
            .total
            .fit(self.size_limits().message_bytes());
        let admission = Admission::new(limits, self.shared.clone());
        let router = self.with_shutdown(admission.shutdown());
        (admission, Arc::new(router))
    }

    /// Returns the client of a new connection. The layers of this router rank it.
    pub(crate) fn caller(self: &Arc<Self>, admission: &Admission, peer: Peer) -> Arc<Caller> {
        admission.caller(ClientGroup::of(&peer), peer, Some(self.clone()))
    }

    /// Lets a caller pay for the requests that this router decodes.
    #[cfg(feature = "iroh")]
    pub(crate) fn paid_by(mut self, caller: &Caller) -> Self {
        let arrival = Arc::make_mut(self.arrival.get_or_insert_default());
        arrival.memory = Some(Arc::clone(caller.memory()));
        self
    }

    /// Shows the limits of a server to inspection, for as long as it exists. `parts` returns its admission, and the gauges of its handshakes.
    pub(crate) fn add_gauges<S: Send + Sync + 'static>(
        &self,
        server: &Arc<S>,
        parts: fn(&S) -> (&Self, &Admission, Vec<Gauge>),
    ) {
        let Some(journal) = self.peers.as_ref().and_then(|peers| peers.journal()) else {
            return;
        };
        let server = Arc::downgrade(server);
        journal.add_gauges(move || {
            let server = server.upgrade()?;
            let (router, admission, handshakes) = parts(&server);
            let peers = router.peers.as_ref()?;
            Some(admission.gauges(handshakes, peers.most_calls(admission.limits().transport)))
        });
    }
}

impl Rules for Router {
    fn standing(&self, peer: &Peer) -> Option<Standing> {
        Self::standing(self, peer)
    }

    fn permits(&self, peer: &Peer, path: &str) -> bool {
        Self::permits(self, peer, path)
    }
}
