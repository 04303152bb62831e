//! [`Confirmed`]: decides whether the trailer `blixard-not-accepted` can be believed.
//!
//! Servers of this crate never let a handler set the trailer. Other servers treat it as metadata, and
//! their handlers often fail with the status and the trailers of a call of their own. Both responses
//! look the same, so the client sends a probe: a request for an unknown method of the same service,
//! with an unknown encoding and without a message. Servers reject the probe before any handler runs.
//! If that rejection has the trailer too, the server itself writes it.
//!
//! A secret in each request would not work: released servers do not echo one, and handlers also pass
//! on the metadata of requests.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::timeout;

use crate::call::Purpose;
use crate::{
    call::{Body, Method, Request, Response},
    message::{Metadata, Priority, Result, Status},
    platform::lock,
};

/// Services of one server whose refusals are believed. A proxy may route each service elsewhere.
#[derive(Clone, Default)]
pub(super) struct Confirmed(Arc<Mutex<HashSet<String>>>);

impl Confirmed {
    /// Marks an unconfirmed refusal as not accepted if it comes from the server. `call` sends the probe.
    pub(super) async fn check<F: Future<Output = Result<Response>>>(
        &self,
        status: Status,
        (method, metadata): (Method, Metadata),
        call: impl FnOnce(Request) -> F,
    ) -> Status {
        let (service, _) = method.path().rsplit_once('/').unwrap_or_default();
        if !lock(&self.0).contains(service) {
            let answer =
                timeout(PROBE_TIMEOUT, call(probe(&method, metadata, Body::empty()))).await;
            if !matches!(answer, Ok(Err(answer)) if answer.is_unconfirmed()) {
                return status.with_accepted();
            }
            let mut services = lock(&self.0);
            if services.len() >= MAX_SERVICES {
                services.clear();
            }
            services.insert(service.to_owned());
        }
        status.with_not_accepted()
    }
}

/// Returns a request that every server of this method rejects before a handler runs.
pub(super) fn probe(method: &Method, metadata: Metadata, body: Body) -> Request {
    let (service, _) = method.path().rsplit_once('/').unwrap_or_default();
    let mut probe = Request::by_path(format!("{service}/blixard-probe"), body);
    // A proxy may need the metadata to authorize or route the probe.
    probe.metadata = metadata;
    probe.priority = Priority::Critical;
    probe.state.rare_mut().purpose = Purpose::Probe;
    probe
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of remembered services. The callers of a relay choose their names.
const MAX_SERVICES: usize = 256;
