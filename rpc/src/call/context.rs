//! [`Context`]: the call that a handler serves, apart from its arguments.

use std::{
    any::Any,
    borrow::Cow,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::SetOnce;

use super::{
    Compression, Method, Request, Shutdown,
    identity::Peer,
    state::{CallState, Extensions},
};
use crate::{
    message::{InvalidMetadata, Metadata, Priority},
    platform::{Instant, lock},
};

/// Context of a call: the peer, the deadline, the metadata of the request, and whether the caller still waits. The context also collects
/// the metadata of the response.
///
/// A handler receives the context by declaring a `cx: &Context` argument. When a handler makes further calls, it can pass the context to
/// the client, as an argument or with `client.with(cx)`. Those calls inherit the deadline, the trace and the cancellation. Clones share the
/// same context.
///
/// # Examples
/// ```
/// use blixard_rpc::{CallOptions, Channel, Context, Memory, Result, iroh_service};
///
/// #[iroh_service]
/// trait Shop {
///     async fn tenant(&self, cx: &Context) -> Result<String>;
/// }
///
/// struct MyShop;
///
/// impl Shop for MyShop {
///     async fn tenant(&self, cx: &Context) -> Result<String> {
///         Ok(cx.metadata().get("tenant").unwrap_or("none").to_owned())
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<()> {
/// let channel = Channel::new(Memory::new(ShopServer::new(MyShop)));
/// let shop = ShopClient::new(channel).with(CallOptions::new().metadata("tenant", "blue"));
/// assert_eq!(shop.tenant(&Context::background()).await?, "blue");
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Context(Arc<Inner>);

struct Inner {
    method: Option<Method>,
    peer: Peer,
    metadata: Metadata,
    deadline: Option<Instant>,
    priority: Priority,
    compression: Option<Arc<Compression>>,
    extensions: Extensions,
    state: CallState,
    ended: SetOnce<()>,
    /// Each is `None` once it was sent.
    headers: Mutex<Option<Metadata>>,
    trailers: Mutex<Option<Metadata>>,
}

impl Context {
    /// Creates a context that belongs to no call. It has no deadline and no metadata, and is never cancelled.
    #[must_use]
    pub fn background() -> Self {
        Self::outside_of_call(None)
    }

    /// Creates a context that belongs to no call. All calls made with it share a deadline, which is `after` from now.
    #[must_use]
    pub fn with_deadline(after: Duration) -> Self {
        Self::outside_of_call(Instant::now().checked_add(after))
    }

    /// Creates the context of a request, and moves the request's metadata into it.
    pub(crate) fn of(request: &mut Request) -> Self {
        if let Some(compression) = &request.compression {
            compression.responses.announce();
        }
        Self::new(Some(request.method.clone()), request)
    }

    #[inline]
    fn new(method: Option<Method>, request: &mut Request) -> Self {
        Self(Arc::new(Inner {
            method,
            peer: request.peer.clone(),
            metadata: std::mem::take(&mut request.metadata),
            deadline: request.deadline,
            priority: request.priority,
            compression: request.compression.take(),
            extensions: std::mem::take(&mut request.extensions),
            state: std::mem::take(&mut request.state),
            ended: SetOnce::new(),
            headers: Mutex::new(Some(Metadata::new())),
            trailers: Mutex::new(Some(Metadata::new())),
        }))
    }

    /// Returns `false` for a context that the program has created, which is never cancelled.
    pub(crate) fn is_of_call(&self) -> bool {
        self.0.method.is_some()
    }

    /// Returns a request of this call's caller, for another handler in this process.
    pub(crate) fn same_caller(&self, path: &str, body: super::Body) -> Request {
        Request {
            metadata: self.0.metadata.clone(),
            deadline: self.0.deadline,
            peer: self.0.peer.clone(),
            extensions: self.0.extensions.clone(),
            state: self.0.state.of_same_caller(),
            ..Request::by_path(path, body)
        }
    }

    fn outside_of_call(deadline: Option<Instant>) -> Self {
        let mut request = Request::by_path("", super::Body::empty());
        request.deadline = deadline;
        Self::new(None, &mut request)
    }

    /// Returns the path of the called method, or an empty string outside of a call.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.method.as_ref().map_or("", Method::path)
    }

    /// Returns the peer that made the call.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.0.peer
    }

    /// Returns the metadata that the caller sent.
    #[must_use]
    pub fn metadata(&self) -> &Metadata {
        &self.0.metadata
    }

    /// Returns the value of this type that server middleware has set with [`Request::set_extension`]. For values of
    /// tonic and axum, use `http_extension`.
    #[must_use]
    pub fn extension<T: Any>(&self) -> Option<&T> {
        self.0.extensions.get().or_else(|| self.0.state.get())
    }

    /// Returns the value of this type that an interceptor of tonic, a layer of axum or their servers
    /// have put into the HTTP request, such as the authenticated user.
    ///
    /// A value of [`extension`](Self::extension) takes precedence, so that a handler stays the same
    /// when its login moves into a layer of the router.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn http_extension<T: Any + Send + Sync>(&self) -> Option<&T> {
        self.extension()
            .or_else(|| self.extension::<http::Extensions>()?.get())
    }

    /// Returns the address, the authority, the user agent and the Unix credentials of the caller.
    /// Calls over iroh and in memory have none.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn http_caller(&self) -> Option<&super::identity::HttpCaller> {
        self.extension()
    }

    /// Returns the time at which the call ends at the latest: the deadline that the caller sent, or else the method's own,
    /// `#[rpc(deadline = "..")]`. A caller may send a longer deadline than the method's;
    /// [`Deadline::at_most`](crate::middleware::Deadline::at_most) limits both.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.0.deadline
    }

    /// Returns the time until [`deadline`](Self::deadline); `None` if there is no deadline.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.0
            .deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Returns the priority of the call.
    #[must_use]
    pub fn priority(&self) -> Priority {
        self.0.priority
    }

    /// Returns whether the call has ended: it was answered, it was cancelled by its caller, or its deadline has passed.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.ended.initialized()
    }

    /// Completes when the call has ended. Useful for work that a handler has handed over to another task.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn cancelled(&self) {
        self.0.ended.wait().await;
    }

    /// Returns whether the server has begun to shut down. The call can continue for the grace period.
    #[must_use]
    pub fn is_shutting_down(&self) -> bool {
        self.0.state.shutdown().is_some_and(Shutdown::has_begun)
    }

    /// Completes when the server begins to shut down. A handler that waits for an event should then
    /// return `UNAVAILABLE`. For streams, see [`until_shutdown`](crate::Streaming::until_shutdown).
    ///
    /// Never completes without a server of this crate, such as in [`Memory`](crate::Memory) or in
    /// tonic's server.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn shutting_down(&self) {
        match self.0.state.shutdown() {
            Some(shutdown) => shutdown.clone().begun().await,
            None => std::future::pending().await,
        }
    }

    /// Returns whether the request arrived compressed. In a stream of requests, this refers to the request that was read last.
    ///
    /// Always `false` in memory, where messages are not compressed.
    #[must_use]
    pub fn request_was_compressed(&self) -> bool {
        let compression = self.0.compression.as_ref();
        compression.is_some_and(|compression| compression.requests.arrived())
    }

    /// Sets whether the responses that follow are compressed, whatever their size. Before the first call of this method, the server
    /// compresses the responses that become smaller.
    ///
    /// This has no effect where responses are not compressed at all: in memory, on a server without `Router::compress` or `send_compressed`, and
    /// for a caller that does not accept any of its encodings.
    ///
    /// A response that contains both a secret and text that an attacker can choose should not be compressed, because its length
    /// reveals the secret.
    ///
    /// In a stream of responses, call this method from within the stream, just before the item. A task that feeds a
    /// [`Streaming::spawn`](super::Streaming::spawn) runs ahead of what is sent, and can only choose for the whole stream.
    ///
    /// ```
    /// # use blixard_rpc::{Context, Streaming};
    /// fn answer(cx: &Context, lines: Vec<String>) -> Streaming<String> {
    ///     let cx = cx.clone();
    ///     let lines = lines.into_iter().inspect(move |line| cx.compress_response(!line.contains("token")));
    ///     Streaming::from_iter(lines)
    /// }
    /// # drop(answer(&Context::background(), vec![]));
    /// ```
    pub fn compress_response(&self, compress: bool) {
        if let Some(compression) = &self.0.compression {
            compression.responses.set_choice(compress);
        }
    }

    /// Adds a text entry to the initial metadata of the response.
    ///
    /// # Errors
    /// Fails if that metadata was sent already, or if the key or the value contains a character that is not allowed in metadata.
    pub fn set_header(
        &self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<String>,
    ) -> Result<(), InvalidMetadata> {
        self.add(&self.0.headers, |metadata| metadata.append(key, value))
    }

    /// Adds a text entry to the trailing metadata of the response.
    ///
    /// # Errors
    /// Fails if that metadata was sent already, or if the key or the value contains a character that is not allowed in metadata.
    pub fn set_trailer(
        &self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<String>,
    ) -> Result<(), InvalidMetadata> {
        self.add(&self.0.trailers, |metadata| metadata.append(key, value))
    }

    /// Adds a binary entry to the initial metadata of the response. The key must end in `-bin`.
    ///
    /// # Errors
    /// Fails if that metadata was sent already, or if the key contains a character that is not allowed in metadata or does not end in `-bin`.
    pub fn set_header_bin(
        &self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<Bytes>,
    ) -> Result<(), InvalidMetadata> {
        self.add(&self.0.headers, |metadata| metadata.append_bin(key, value))
    }

    /// Adds a binary entry to the trailing metadata of the response. The key must end in `-bin`.
    ///
    /// # Errors
    /// Fails if that metadata was sent already, or if the key contains a character that is not allowed in metadata or does not end in `-bin`.
    pub fn set_trailer_bin(
        &self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<Bytes>,
    ) -> Result<(), InvalidMetadata> {
        self.add(&self.0.trailers, |metadata| metadata.append_bin(key, value))
    }

    fn add(
        &self,
        block: &Mutex<Option<Metadata>>,
        append: impl FnOnce(&mut Metadata) -> Result<(), InvalidMetadata>,
    ) -> Result<(), InvalidMetadata> {
        match &mut *lock(block) {
            Some(metadata) if !self.0.ended.initialized() => append(metadata),
            _ => Err(InvalidMetadata::Late),
        }
    }

    pub(crate) fn state(&self) -> &CallState {
        &self.0.state
    }

    pub(crate) fn take_headers(&self) -> Metadata {
        lock(&self.0.headers).take().unwrap_or_default()
    }

    pub(crate) fn take_trailers(&self) -> Metadata {
        lock(&self.0.trailers).take().unwrap_or_default()
    }

    /// Marks the call as ended, and wakes all tasks that wait in [`cancelled`](Self::cancelled).
    pub(crate) fn end(&self) {
        let _ = self.0.ended.set(());
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("path", &self.path())
            .field("peer", &self.0.peer)
            .field("deadline", &self.0.deadline)
            .finish_non_exhaustive()
    }
}
