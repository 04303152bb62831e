//! [`Server`]: turns an implementation of a service trait into a [`Dispatch`].

use std::{
    fmt,
    marker::PhantomData,
    ptr,
    sync::{Arc, OnceLock},
};

use super::{
    conflicts,
    guard::guarded,
    lookup::{method_at, resolve, same_schema},
    shape::Call,
};
use crate::{
    call::{BoxFuture, Dispatch, Peer, Request, Response, Terminal},
    message::{
        Codec, MethodDescriptor, Result, ServiceDescriptor,
        agreement::{Claimed, Verdicts, service_id},
    },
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

    /// Indexes of the methods with `#[rpc(inline)]`.
    #[doc(hidden)]
    const INLINE: &'static [usize] = &[];

    /// Calls the method of `target` that `call` addresses.
    ///
    /// # Errors
    /// Returns the status of a call that failed.
    fn serve(target: Arc<T>, call: Call) -> impl Future<Output = Result<Response>> + Send;
}

/// Serves an implementation of the trait of service `S`. Generated names such as `GreeterServer<T>` are aliases of this type.
///
/// Handlers are isolated: a panic ends only its own call, with `UNKNOWN`. A handler that reaches its deadline is dropped. If the caller has
/// set no deadline, the deadline of the method applies, as set by `#[rpc(deadline = "..")]`.
pub struct Server<S, T> {
    target: Arc<T>,
    /// Created on demand, because `from_arc` is `const`.
    verdicts: OnceLock<Arc<Verdicts>>,
    pub(super) knows: Option<fn(&T, &Peer) -> bool>,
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
            verdicts: OnceLock::new(),
            knows: None,
            service: PhantomData,
        }
    }

    /// Lets the peers that `knows` accepts call this service without a ticket. For a service that checks the key of each caller itself.
    #[doc(hidden)]
    #[must_use]
    pub const fn for_known_peers(mut self, knows: fn(&T, &Peer) -> bool) -> Self {
        self.knows = Some(knows);
        self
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
        let method = resolve(S::descriptor(), &request.method, request.codec);
        guarded(method.and_then(|method| {
            request.resolve_to(method);
            if request.claimed == Claimed::Other {
                conflicts::check(
                    self.verdicts.get_or_init(Arc::default),
                    &mut request,
                    method,
                )?;
            }
            request.attempt.executions.count();
            let call = Call::new(request, method, Self::takes_context(method));
            Ok((
                method,
                call.expiry()?,
                S::serve(Arc::clone(&self.target), call),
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

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<S: Service<T>, T: Send + Sync + 'static> Terminal for Server<S, T> {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        let own = S::descriptor();
        if ptr::eq(service, own)
            || same_schema(service, own) && service_id(service) == service_id(own)
        {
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
            verdicts: Arc::clone(self.verdicts.get_or_init(Arc::default)).into(),
            knows: self.knows,
            service: PhantomData,
        }
    }
}

impl<S, T> fmt::Debug for Server<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}
