//! [`Carried`]: a layer that counts calls by service and transport. The counts show when a transport is not used any
//! more.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use blixard_rpc::{
    Dispatch, Layer, Peer, Result,
    call::{Request, Response},
    codec::Codec,
    method::{MethodDescriptor, ServiceDescriptor},
    observe::Family,
};

/// Number of calls by service and transport. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct Carried(Arc<Mutex<Counts>>);

/// Counts by service and transport. Calls of unknown methods are not counted, so that clients cannot create new time
/// series.
type Counts = BTreeMap<(&'static str, &'static str), u64>;

impl Carried {
    fn count(&self, request: &Request) {
        let Some(method) = request.method.descriptor() else {
            return;
        };
        let over = match request.peer {
            Peer::Key(_) => "iroh",
            Peer::Memory => "memory",
            _ => "grpc",
        };
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry((method.service().name, over)).or_default() += 1;
    }

    /// Appends the counts in the Prometheus text format.
    pub fn write(&self, out: &mut String) {
        let name = "blixard_node_calls_carried_total";
        let mut calls = Family::counter(out, name, "Number of calls, by service and transport.");
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ((service, over), count) in &*counts {
            calls.put(&[("service", service), ("transport", over)], count);
        }
    }
}

impl Layer for Carried {
    type Dispatch<D: Dispatch> = Counting<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Counting<D> {
        Counting {
            inner,
            carried: self.clone(),
        }
    }
}

/// Dispatch that counts its calls.
#[derive(Clone, Debug)]
pub struct Counting<D> {
    inner: D,
    carried: Carried,
}

impl<D: Dispatch> Dispatch for Counting<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.carried.count(&request);
        self.inner.dispatch(request).await
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.inner.codec(service)
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.inner.resolve(path)
    }
}
