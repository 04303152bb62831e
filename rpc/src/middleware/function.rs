//! [`from_fn`]: a layer that consists of a function.

use std::{fmt, sync::Arc};

use futures_util::TryFutureExt as _;

use crate::{
    call::{Channel, Dispatch, Layer, Original, Request, Response},
    message::Result,
};

/// Creates a layer from an async function, which receives each call and the [`Next`] step.
///
/// The function is called many times, so each call needs its own handle of what the function uses:
///
/// ```
/// use std::sync::Arc;
///
/// use blixard_rpc::{Memory, Result, Router, Status, call::Request, iroh_service, middleware::{Next, from_fn}};
///
/// # #[iroh_service(package = "doc.v1")]
/// # trait Greeter { async fn greet(&self, name: String) -> Result<String>; }
/// # struct Mine;
/// # impl Greeter for Mine { async fn greet(&self, name: String) -> Result<String> { Ok(name) } }
/// let tenants = Arc::new(vec!["blue".to_owned()]);
/// let only_known = from_fn(move |request: Request, next: Next| {
///     let tenants = Arc::clone(&tenants);
///     async move {
///         let tenant = request.metadata.get("tenant").unwrap_or_default();
///         if !tenants.iter().any(|known| known == tenant) {
///             return Err(Status::permission_denied("the tenant is unknown"));
///         }
///         next.run(request).await
///     }
/// });
/// let router = Router::new().add(GreeterServer::new(Mine)).layer(only_known);
/// let greeter = GreeterClient::new(Memory::new(router));
/// assert!(blixard_rpc::block_on(greeter.greet("Ada".into())).is_err());
/// ```
pub fn from_fn<F, Fut>(function: F) -> FromFn<F>
where
    F: Fn(Request, Next) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Response>> + Send,
{
    FromFn(Arc::new(function))
}

/// Layer that [`from_fn`] returns.
pub struct FromFn<F>(Arc<F>);

impl<F, Fut> Layer for FromFn<F>
where
    F: Fn(Request, Next) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Response>> + Send,
{
    type Dispatch<D: Dispatch> = ByFn<F>;

    fn layer<D: Dispatch>(&self, inner: D) -> ByFn<F> {
        ByFn {
            function: Arc::clone(&self.0),
            inner: Arc::new(Channel::new(inner)),
        }
    }
}

/// A dispatch that passes its calls to a function. See [`from_fn`].
pub struct ByFn<F> {
    function: Arc<F>,
    inner: Arc<Channel>,
}

impl<F, Fut> Dispatch for ByFn<F>
where
    F: Fn(Request, Next) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Response>> + Send,
{
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        let check = request.attempt.executions.watch();
        let next = Next {
            channel: Arc::clone(&self.inner),
            original: Some(Original::of(&mut request)),
        };
        (self.function)(request, next).map_err(check)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// The next step of a call: the remaining layers, and then the service or the connection.
#[derive(Clone, Debug)]
pub struct Next {
    pub(super) channel: Arc<Channel>,
    pub(super) original: Option<Original>,
}

impl Next {
    /// Continues the call. If the layer has built a new request, that request gets the caller and the checks of the original one.
    ///
    /// # Errors
    /// Returns the status of a call that failed before it had a response.
    pub fn run(self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.complete(&mut request);
        // The future does not keep the original.
        let channel = self.channel;
        async move { channel.dispatch(request).await }
    }

    #[inline]
    pub(super) fn complete(&self, request: &mut Request) {
        if let Some(original) = &self.original {
            original.pass_to(request);
        }
    }
}

impl<F> Clone for FromFn<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F> Clone for ByFn<F> {
    fn clone(&self) -> Self {
        Self {
            function: Arc::clone(&self.function),
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<F> fmt::Debug for FromFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FromFn").finish_non_exhaustive()
    }
}

impl<F> fmt::Debug for ByFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByFn").finish_non_exhaustive()
    }
}
