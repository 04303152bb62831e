//! [`Server`]: turns an implementation of a service trait into a [`Dispatch`].

use std::{fmt, marker::PhantomData, pin::Pin, ptr, sync::Arc};

use futures_util::TryFutureExt;

use super::{
    answered::Answered,
    guard::{Guarded, guarded},
    lookup::{method_at, resolve, same_schema},
    shape::Call,
    slot::Slot,
};
use crate::{
    call::{Codec, Request, Response},
    dispatch::{BoxFuture, Direct, Dispatch},
    method::{MethodDescriptor, ServiceDescriptor, Shape},
    status::{Result, Status},
};

/// Connects a service to the implementations `T` of its trait. `#[iroh_service]` implements this trait for the marker type of the service.
pub trait Service<T>: Send + Sync + 'static {
    /// The full name of the service. tonic requires it as a constant for routing.
    const NAME: &'static str;

    /// Returns the descriptor of the service.
    fn descriptor() -> &'static ServiceDescriptor;

    /// Indices of the methods that never call [`Call::context`], in ascending order.
    #[doc(hidden)]
    const WITHOUT_CONTEXT: &'static [usize] = &[];

    /// Calls the method of `target` that `call` addresses.
    ///
    /// # Errors
    /// Returns the status of a call that failed.
    fn serve(target: Arc<T>, call: Call) -> impl Future<Output = Result<Response>> + Send;

    /// Calls the method like [`serve`](Self::serve). Servers call only `answer`. Generated code implements `answer`, and its
    /// `serve` calls [`serve_by_answer`].
    #[doc(hidden)]
    fn answer(
        target: Arc<T>,
        call: Call<Answered>,
    ) -> impl Future<Output = Result<Answered>> + Send {
        Self::serve(target, call.cast())
            .map_ok(Answered::Response)
            .map_err(Status::of_handler)
    }
}

/// Implements [`Service::serve`] for a service that implements [`Service::answer`].
///
/// # Errors
/// Returns the status of a call that failed.
#[doc(hidden)]
pub fn serve_by_answer<S: Service<T>, T>(
    target: Arc<T>,
    call: Call,
) -> impl Future<Output = Result<Response>> + Send {
    S::answer(target, call.cast()).map_ok(Response::from)
}

/// Serves an implementation of the trait of service `S`. Generated names such as `GreeterServer<T>` are aliases of this type.
///
/// Handlers are isolated: a panic ends only its own call, with `UNKNOWN`. A handler that reaches its deadline is dropped. If the caller has
/// set no deadline, the deadline of the method applies, as set by `#[rpc(deadline = "..")]`.
pub struct Server<S, T> {
    target: Arc<T>,
    service: PhantomData<fn() -> S>,
}

impl<S: Service<T>, T: Send + Sync + 'static> Server<S, T> {
    /// Creates a server that owns the implementation.
    pub fn new(target: T) -> Self {
        Self::from_arc(Arc::new(target))
    }

    /// Creates a server that shares the implementation with other owners.
    pub const fn from_arc(target: Arc<T>) -> Self {
        Self {
            target,
            service: PhantomData,
        }
    }

    /// Returns the descriptor of the service.
    #[must_use]
    pub fn descriptor() -> &'static ServiceDescriptor {
        S::descriptor()
    }

    /// Returns the implementation.
    #[must_use]
    pub const fn target(&self) -> &Arc<T> {
        &self.target
    }
}

impl<S: Service<T>, T: Send + Sync + 'static> Server<S, T> {
    fn takes_context(method: &MethodDescriptor) -> bool {
        S::WITHOUT_CONTEXT.binary_search(&method.index).is_err()
    }

    /// Returns the future of the call. The future does not borrow the server.
    fn handle(&self, mut request: Request) -> impl Future<Output = Result<Response>> + use<S, T> {
        let call = resolve(S::descriptor(), &request.method, request.codec).map(|method| {
            request.resolve_to(method);
            request.executions.count();
            Call::new(request, method, Self::takes_context(method))
        });
        self.run(call)
    }

    #[inline]
    fn run(
        &self,
        call: Result<Call<Answered>>,
    ) -> Guarded<impl Future<Output = Result<Answered>> + use<S, T>> {
        guarded(call.and_then(|call| {
            Ok((
                call.method,
                call.expiry()?,
                S::answer(Arc::clone(&self.target), call),
            ))
        }))
    }
}

impl<S: Service<T>, T: Send + Sync + 'static> Dispatch for Server<S, T> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.handle(request)
    }

    fn dispatch_owned(self: &Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>> {
        Box::pin(self.handle(request))
    }

    fn direct(&self, method: &'static MethodDescriptor) -> Option<Pin<Box<dyn Direct>>> {
        let is_plain = method.shape == Shape::Unary && !Self::takes_context(method);
        if !is_plain || !ptr::eq(method.service(), S::descriptor()) {
            return None;
        }
        let server = self.clone();
        Some(Box::pin(Slot::new(method, move |call| {
            server.run(Ok(call))
        })))
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        if same_schema(service, S::descriptor()) {
            Codec::Postcard
        } else {
            Codec::Protobuf
        }
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        method_at(S::descriptor(), path)
    }
}

impl<S, T> Clone for Server<S, T> {
    fn clone(&self) -> Self {
        Self {
            target: Arc::clone(&self.target),
            service: PhantomData,
        }
    }
}

impl<S, T> fmt::Debug for Server<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}
