//! [`from_tower`]: uses a generic layer of tower as a [`Layer`].

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use rustc_hash::FxHashMap;
use tokio::sync::Mutex;
use tower::{BoxError, Service, load_shed::error::Overloaded, timeout::error::Elapsed};

use super::function::Next;
use crate::{
    call::{
        BoxFuture, Channel, Dispatch, Expiry, Layer, LayerState, Original, Request, Response, Side,
        TowerId,
    },
    message::{Result, Status},
    platform::lock,
};

/// Converts a layer of tower that accepts any request, such as a timeout, a rate limit or load
/// shedding, or a `ServiceBuilder` of such layers. Needs the feature `grpc`, and works on every transport.
///
/// All calls of a channel, or of a router and its clones, share one instance of the middleware. They wait for it in
/// order, within their deadlines. As in tonic, the middleware sees a call until its response begins,
/// so a stream of responses does not count.
///
/// A timeout becomes `DEADLINE_EXCEEDED`, and a shed call `RESOURCE_EXHAUSTED`. A [`Status`] stays as it
/// is, and any other error becomes `UNKNOWN`, with its text only in the log of the server.
pub const fn from_tower<L>(layer: L) -> FromTower<L> {
    FromTower(layer)
}

/// Layer that [`from_tower`] returns.
#[derive(Clone, Debug)]
pub struct FromTower<L>(L);

impl<L> Layer for FromTower<L>
where
    L: tower::Layer<Next> + Send + Sync + 'static,
    L::Service: Service<Request, Response = Response, Error: Into<BoxError>, Future: Send> + Send,
{
    type Dispatch<D: Dispatch> = Channel;

    fn layer<D: Dispatch>(&self, inner: D) -> Channel {
        self.layer_shared(inner, &LayerState::default())
    }

    fn layer_shared<D: Dispatch>(&self, inner: D, state: &LayerState) -> Channel {
        let inner = Arc::new(Channel::new(inner));
        let shared = state.get(|| {
            let onward = Onward::default();
            Shared {
                service: Mutex::new(self.0.layer(Next {
                    channel: Arc::new(Channel::new(onward.clone())),
                    original: None,
                })),
                onward,
            }
        });
        let id = shared.onward.add(&inner);
        Channel::new(Towered { shared, inner, id })
    }
}

struct Towered<S> {
    shared: Arc<Shared<S>>,
    inner: Arc<Channel>,
    id: TowerId,
}

/// Passes a call to the services behind the instance that it has entered.
#[derive(Clone, Default)]
struct Onward(Arc<std::sync::Mutex<FxHashMap<TowerId, Weak<Channel>>>>);

impl Onward {
    /// Adds the services behind an instance. They stay weak, because a service that keeps a context must not keep itself alive.
    fn add(&self, inner: &Arc<Channel>) -> TowerId {
        // Unique in the process, so that the id of another layer finds nothing here.
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = TowerId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let mut instances = lock(&self.0);
        instances.retain(|_, inner| inner.strong_count() > 0);
        instances.insert(id, Arc::downgrade(inner));
        id
    }
}

tokio::task_local! {
    /// Follows a task to another request, as in tower's `Retry`.
    static ENTERED: Next;
}

impl Dispatch for Onward {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let entered = request
            .state
            .rare()
            .and_then(|rare| rare.tower)
            .map(|id| {
                lock(&self.0)
                    .get(&id)
                    .and_then(Weak::upgrade)
                    .ok_or_else(|| Status::cancelled("the caller has dropped its channel"))
            })
            .transpose()?;
        let inner = entered
            .or_else(|| {
                ENTERED
                    .try_with(|next| {
                        next.complete(&mut request);
                        Arc::clone(&next.channel)
                    })
                    .ok()
            })
            .or_else(|| {
                let mut all = Vec::from_iter(lock(&self.0).values().filter_map(Weak::upgrade));
                all.pop().filter(|_| all.is_empty())
            });
        let unknown = || {
            Status::internal(
                "a layer of tower that several routers share has created a request on another task: add the layer to each router separately",
            )
        };
        inner.ok_or_else(unknown)?.dispatch(request).await
    }
}

struct Shared<S> {
    /// Readiness is valid for one call, and a rate limit cannot be cloned. The lock is therefore held
    /// from `poll_ready` to `call`, but not while the call runs.
    service: Mutex<S>,
    onward: Onward,
}

impl<S> Dispatch for Towered<S>
where
    S: Service<Request, Response = Response, Error: Into<BoxError>, Future: Send> + Send + 'static,
{
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let check = request.attempt.executions.watch();
        let mut expiry = Expiry::new(request.method.clone(), Side::Queue, request.deadline, None)?;
        let next = Next {
            channel: Arc::clone(&self.inner),
            original: Some(Original::of(&mut request)),
        };
        request.state.rare_mut().tower = Some(self.id);
        let begin = async {
            let mut service = self.shared.service.lock().await;
            poll_fn(|cx| service.poll_ready(cx)).await.map_err(status)?;
            Ok(service.call(request))
        };
        let call = expiry
            .run(pin!(begin))
            .await
            .map_err(Status::with_not_accepted)?;
        ENTERED
            .scope(next, call)
            .await
            .map_err(status)
            .map_err(check)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

impl Service<Request> for Next {
    type Response = Response;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        self.complete(&mut request);
        self.channel.owned(request)
    }
}

fn status(error: impl Into<BoxError>) -> Status {
    let of_layer = |error: &dyn fmt::Display| format!("a layer has ended the call: {error}");
    match error.into().downcast::<Status>() {
        Ok(status) => *status,
        Err(error) if error.is::<Elapsed>() => Status::deadline_exceeded(of_layer(&error)),
        Err(error) if error.is::<Overloaded>() => {
            Status::resource_exhausted(of_layer(&error)).with_not_accepted()
        }
        Err(error) => Status::unknown(of_layer(&error))
            .into_private()
            .with_source(error),
    }
}
