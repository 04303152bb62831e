//! [`EndpointHandle`]: keeps an endpoint open for its connectors and connections.

use std::{mem, ops::Deref};

use iroh::Endpoint;
use tokio::sync::mpsc;

use crate::platform::spawn;

/// Handle of an endpoint that belongs either to the user or to this crate.
#[derive(Clone, Debug)]
pub(crate) struct EndpointHandle {
    endpoint: Endpoint,
    /// The endpoint is closed when all senders are dropped.
    in_use: Option<mpsc::Sender<()>>,
}

impl EndpointHandle {
    /// Wraps an endpoint that the user closes.
    pub(crate) const fn borrowed(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            in_use: None,
        }
    }

    /// Wraps an endpoint that is closed after its last handle was dropped.
    pub(crate) fn owned(endpoint: Endpoint) -> Self {
        let (in_use, mut unused) = mpsc::channel(1);
        let last = LastHandle(endpoint.clone());
        spawn(async move {
            unused.recv().await;
            last.0.close().await;
            drop(last);
        });
        Self {
            endpoint,
            in_use: Some(in_use),
        }
    }

    /// Returns whether the runtime of an own endpoint has ended. The endpoint is useless then.
    pub(super) fn is_orphaned(&self) -> bool {
        self.in_use.as_ref().is_some_and(mpsc::Sender::is_closed)
    }
}

impl Deref for EndpointHandle {
    type Target = Endpoint;

    fn deref(&self) -> &Endpoint {
        &self.endpoint
    }
}

struct LastHandle(Endpoint);

impl Drop for LastHandle {
    fn drop(&mut self) {
        // iroh logs an error if an open endpoint is dropped, and closing needs the runtime. If the runtime ends first, as at the end of
        // `main`, the endpoint is leaked, and the operating system closes its sockets with the process.
        if !self.0.is_closed() {
            mem::forget(self.0.clone());
        }
    }
}
