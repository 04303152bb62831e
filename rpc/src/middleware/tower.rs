//! [`from_tower`]: uses a generic layer of tower as a [`Layer`].

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use tokio::sync::Mutex;
use tower::{BoxError, Service, load_shed::error::Overloaded, timeout::error::Elapsed};

use super::function::Next;
use crate::{
    call::{Expiry, Original, Request, Response, Side},
    dispatch::{BoxFuture, Channel, Dispatch, Layer, LayerState},
    platform::lock,
    status::{Result, Status},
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
        lock(&shared.onward.0).retain(|it| it.strong_count() > 0);
        lock(&shared.onward.0).push(Arc::downgrade(&inner));
        Channel::new(Towered { shared, inner })
    }
}

struct Towered<S> {
    shared: Arc<Shared<S>>,
    inner: Arc<Channel>,
}

/// Passes a call to the services behind the instance that it has entered.
#[derive(Clone, Default)]
struct Onward(Arc<std::sync::Mutex<Vec<Weak<Channel>>>>);

tokio::task_local! {
    /// Follows a task to another request, as in tower's `Retry`.
    static ENTERED: Next;
}

impl Dispatch for Onward {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let entered = request
            .state
            .rare()
            .and_then(|rare| rare.behind_tower.as_ref())
            .map(|behind| {
                behind
                    .upgrade()
                    .and_then(|behind| behind.downcast().ok())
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
                let mut all = Vec::from_iter(lock(&self.0).iter().filter_map(Weak::upgrade));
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
        request.state.rare_mut().behind_tower = Some(Arc::downgrade(&self.inner) as _);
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
