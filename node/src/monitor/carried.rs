//! [`Carried`]: a layer that counts calls by service and transport. The counts show when a transport is not used any
//! more.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use blixard_rpc::{
    Code, Dispatch, Layer, Peer, Result,
    call::{HttpCaller, KeyId, Request, Response},
    observe::Family,
};

/// Number of calls by service and transport. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Carried(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    /// By service and transport. Calls of unknown methods are not counted, so that clients cannot create
    /// new time series.
    calls: BTreeMap<(&'static str, &'static str), Count>,
    /// By key, service, transport and [`Seen::follows`]. Only callers with a role are recorded.
    callers: HashMap<(KeyId, &'static str, &'static str, bool), Seen>,
}

/// Calls of one service over one transport.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Count {
    begun: u64,
    pub(crate) answered: u64,
    pub(crate) errors: u64,
    /// Sum of the times until the responses.
    pub(crate) time: Duration,
}

/// The last call of a peer.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) peer: Peer,
    pub(crate) service: &'static str,
    /// Address and user agent, if the call came over gRPC.
    pub(crate) over_grpc: Option<String>,
    /// Whether the user agent is [`FOLLOWING_AGENT`].
    pub(crate) follows: bool,
    pub(crate) at: Instant,
}

/// User agent of programs that use both transports.
pub(crate) const FOLLOWING_AGENT: &str = "blixard-dual";

/// Time for which a caller counts as recent.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// Maximum number of recorded pairs of a caller and a service.
const MAX_CALLERS: usize = 16_384;

impl Carried {
    pub(crate) fn count(&self, service: &'static str, over: &'static str) -> Count {
        self.lock()
            .calls
            .get(&(service, over))
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn callers(&self) -> Vec<Seen> {
        let callers = &mut self.lock().callers;
        callers.retain(|_, it| it.at.elapsed() < RECENT);
        callers.values().cloned().collect()
    }

    /// Records the caller of a request that the roles have admitted.
    pub(crate) fn note_caller(&self, request: &Request) {
        // The services of gRPC itself are open to all, and never move.
        let route = route(request).filter(|it| !it.0.starts_with("grpc."));
        let Some(((service, over), key)) = route.zip(KeyId::of(&request.peer).next()) else {
            return;
        };
        let http = request.extension::<HttpCaller>();
        let agent = http
            .and_then(|it| it.user_agent.as_deref())
            .unwrap_or_default();
        let (follows, at) = (agent.starts_with(FOLLOWING_AGENT), Instant::now());
        let callers = &mut self.lock().callers;
        let key = (key, service, over, follows);
        if let Some(seen) = callers.get_mut(&key).filter(|it| at - it.at < RECENT) {
            seen.at = at;
        } else if callers.len() < MAX_CALLERS {
            let from = http
                .and_then(|it| it.address)
                .map(|it| it.ip().to_string())
                .unwrap_or_default();
            let over_grpc = http.map(|_| {
                format!(
                    "at {from} ({:.64})",
                    if follows {
                        "blixard, which also has iroh"
                    } else {
                        agent
                    }
                )
            });
            callers.insert(
                key,
                Seen {
                    peer: request.peer.clone(),
                    service,
                    over_grpc,
                    follows,
                    at,
                },
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends the counts in the Prometheus text format.
    pub(crate) fn write(&self, out: &mut String) {
        let name = "blixard_node_calls_carried_total";
        let mut calls = Family::counter(out, name, "Number of calls, by service and transport.");
        for ((service, over), count) in &self.lock().calls {
            calls.put(&[("service", service), ("transport", over)], count.begun);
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
pub(crate) struct Counting<D> {
    inner: D,
    carried: Carried,
}

impl<D: Dispatch> Dispatch for Counting<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let Some(route) = route(&request) else {
            return self.inner.dispatch(request).await;
        };
        self.carried.lock().calls.entry(route).or_default().begun += 1;
        let mut call = InFlight {
            carried: &self.carried,
            route,
            began: Instant::now(),
            has_failed: None,
        };
        let result = self.inner.dispatch(request).await;
        let faults = [
            Code::Unavailable,
            Code::DeadlineExceeded,
            Code::Internal,
            Code::Unknown,
        ];
        call.has_failed = Some(result.as_ref().is_err_and(|it| faults.contains(&it.code())));
        drop(call);
        result
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// Counts the end of a call on drop, so that a call whose caller has given up counts too.
struct InFlight<'a> {
    carried: &'a Carried,
    route: (&'static str, &'static str),
    began: Instant,
    has_failed: Option<bool>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let (took, mut counts) = (self.began.elapsed(), self.carried.lock());
        let count = counts.calls.entry(self.route).or_default();
        count.answered += 1;
        // Callers also cancel because another member has answered first.
        count.errors += u64::from(self.has_failed.unwrap_or(took.as_secs() >= 1));
        count.time += took;
    }
}

/// Returns the service and the transport of a call.
fn route(request: &Request) -> Option<(&'static str, &'static str)> {
    let over = match request.peer {
        Peer::Key(_) => "iroh",
        Peer::Memory => "memory",
        _ => "grpc",
    };
    Some((request.method.descriptor()?.service().name, over))
}
