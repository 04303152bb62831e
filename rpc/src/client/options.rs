//! [`CallOptions`]: settings of a call, and [`ResponseMetadata`]: the metadata of its response.

use std::{
    borrow::Cow,
    mem,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    call::{
        Compression, Context, Response, Wait, check_metadata,
        observe::names::{TRACEPARENT, TRACESTATE},
    },
    message::{InvalidMetadata, Metadata, MethodDescriptor, Priority, Result, SizeLimits, Status},
    platform::{Instant, lock},
};

/// Settings of calls, applied with `client.with(CallOptions::new().deadline(..))`.
///
/// The [`Context`] of a handler can be used as options too, with `client.with(cx)`. The calls then end no later than the handler's own
/// call, through its deadline or its cancellation. They belong to the same trace and have at least the same priority.
///
/// ```
/// # use std::time::Duration;
/// # use blixard_rpc::{CallOptions, Channel, Context, Memory, ResponseMetadata, Result, Router, iroh_service};
/// # #[iroh_service(package = "doc.v1")]
/// # trait Clock { async fn now(&self, cx: &Context) -> Result<u64>; }
/// # struct Stopped;
/// # impl Clock for Stopped {
/// #     async fn now(&self, cx: &Context) -> Result<u64> { cx.set_header("server", "a")?; Ok(12) }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<()> {
/// # let channel = Channel::new(Memory::new(Router::new().add(ClockServer::new(Stopped))));
/// let seen = ResponseMetadata::new();
/// let options = CallOptions::new()
///     .deadline(Duration::from_secs(2))
///     .metadata("tenant", "blue")
///     .capture(&seen);
/// let clock = ClockClient::new(channel).with(options);
/// assert_eq!(clock.now(&Context::background()).await?, 12);
/// assert_eq!(seen.headers().get("server"), Some("a"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    deadline: Option<Duration>,
    metadata: Metadata,
    priority: Option<Priority>,
    max_message_bytes: Option<usize>,
    compress: Option<bool>,
    pub(super) wait: Wait,
    /// Whether the options come from a handler.
    pub(super) is_nested: bool,
    /// Whether the calls claim no types, like those of a stock gRPC client.
    pub(super) is_unclaimed: bool,
    pub(super) is_unordered: bool,
    capture: Option<ResponseMetadata>,
    parent: Option<Context>,
    /// The earliest deadline of all parent calls. It limits `deadline`.
    latest: Option<Instant>,
    /// The first invalid metadata entry. Calls with these options fail with this error.
    invalid: Option<InvalidMetadata>,
}

impl CallOptions {
    /// Creates options that change nothing: calls use the defaults of the method.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Ends each call with `DEADLINE_EXCEEDED` when this time has passed since its start. The deadline includes streams and applies on the
    /// client and on the server.
    #[must_use]
    pub const fn deadline(mut self, after: Duration) -> Self {
        self.deadline = Some(after);
        self
    }

    /// Lets calls wait while their server cannot be reached, instead of failing with `UNAVAILABLE`.
    /// They wait until their deadline, and without a deadline for ever.
    ///
    /// This applies to all call shapes and to methods that are not idempotent, because nothing was
    /// sent yet. Errors that waiting cannot cure, such as a malformed address, are returned at once.
    #[must_use]
    pub const fn wait_for_server(mut self) -> Self {
        self.wait = Wait::Yes;
        self
    }

    /// Adds a text entry to the metadata of the request.
    ///
    /// Calls fail with `INVALID_ARGUMENT` if the entry contains a character that metadata cannot carry.
    #[must_use]
    pub fn metadata(mut self, key: impl Into<Cow<'static, str>>, value: impl Into<String>) -> Self {
        let added = self.metadata.append(key, value);
        self.note(added)
    }

    /// Adds a binary entry to the metadata of the request. The key must end in `-bin`.
    ///
    /// Calls fail with `INVALID_ARGUMENT` if the key is invalid.
    #[must_use]
    pub fn metadata_bin(
        mut self,
        key: impl Into<Cow<'static, str>>,
        value: impl Into<Bytes>,
    ) -> Self {
        let added = self.metadata.append_bin(key, value);
        self.note(added)
    }

    /// Sets the priority of the calls.
    #[must_use]
    pub const fn priority(mut self, priority: Priority) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the maximum size of a message in each direction, in bytes. The value replaces the limits of the method and of the channel,
    /// up to [`SizeLimits::HIGHEST`]. The server applies its own limit.
    #[must_use]
    pub const fn max_message_bytes(mut self, max: usize) -> Self {
        self.max_message_bytes = Some(max);
        self
    }

    /// Sets whether all requests are compressed, or none. The option has an effect only if compression is enabled on the channel. By
    /// default, the channel compresses the requests that become smaller.
    #[must_use]
    pub const fn compress(mut self, compress: bool) -> Self {
        self.compress = Some(compress);
        self
    }

    /// Gives up the [order of one-way calls](crate::guide::connecting#the-order-of-one-way-calls). A group then spreads a burst of such
    /// calls over its members, and `flush` accepts calls that had to be sent again.
    #[must_use]
    pub const fn unordered(mut self) -> Self {
        self.is_unordered = true;
        self
    }

    /// Writes the metadata of each response to `metadata`, as soon as it arrives.
    #[must_use]
    pub fn capture(mut self, metadata: &ResponseMetadata) -> Self {
        self.capture = Some(metadata.clone());
        self
    }

    /// Makes the calls without a comparison of schemas.
    pub(crate) const fn unclaimed(mut self) -> Self {
        self.is_unclaimed = true;
        self
    }

    /// Merges `other` into these options. Settings of `other` take precedence, metadata is added, and the earliest deadline of all parent
    /// calls applies.
    #[must_use]
    pub(super) fn merge(self, other: Self) -> Self {
        let mut metadata = self.metadata;
        metadata.extend(other.metadata);
        Self {
            deadline: other.deadline.or(self.deadline),
            metadata,
            priority: other.priority.or(self.priority),
            max_message_bytes: other.max_message_bytes.or(self.max_message_bytes),
            compress: other.compress.or(self.compress),
            is_nested: other.is_nested || self.is_nested,
            is_unclaimed: other.is_unclaimed || self.is_unclaimed,
            is_unordered: other.is_unordered || self.is_unordered,
            wait: other.wait.max(self.wait),
            capture: other.capture.or(self.capture),
            // A background context in an argument must not hide the call that `with(cx)` has named.
            parent: if other.is_nested {
                other.parent
            } else {
                self.parent.or(other.parent)
            },
            latest: earliest(self.latest, other.latest),
            invalid: self.invalid.or(other.invalid),
        }
    }

    fn note(mut self, added: Result<(), InvalidMetadata>) -> Self {
        if let Err(error) = added {
            self.invalid.get_or_insert(error);
        }
        self
    }

    // The following methods apply the options to one call.

    /// Checks the metadata.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` or `RESOURCE_EXHAUSTED` if the metadata cannot be sent.
    pub(super) fn check(&self, method: &MethodDescriptor, sizes: SizeLimits) -> Result<()> {
        if let Some(error) = &self.invalid {
            return Err(Status::from(error.clone()).with_not_accepted());
        }
        check_metadata(&self.metadata, sizes, method.path, "request")
            .map_err(Status::with_not_accepted)
    }

    pub(super) fn deadline_of(&self, method: &MethodDescriptor) -> Option<Instant> {
        earliest(after(self.deadline.or(method.deadline)), self.latest)
    }

    pub(super) fn priority_of(&self, method: &MethodDescriptor) -> Priority {
        self.priority.unwrap_or_else(|| {
            let inherited = self.parent.as_ref().map(Context::priority);
            inherited.map_or(method.priority, |parent| parent.max(method.priority))
        })
    }

    /// Returns the limit for messages, and raises `sizes` to it.
    pub(super) fn limit_of(&self, method: &MethodDescriptor, sizes: &mut SizeLimits) -> usize {
        let Some(max) = self.max_message_bytes else {
            return method.limit_within(*sizes);
        };
        let own = sizes.max_message_bytes(max);
        *sizes = sizes.max(own);
        own.message_bytes()
    }

    pub(super) fn compression(&self) -> Option<Arc<Compression>> {
        self.compress.map(|compress| {
            let compression = Compression::default();
            compression.requests.set_choice(compress);
            Arc::new(compression)
        })
    }

    /// Returns the metadata of a request. The trace of the parent call is added unless the options contain a trace.
    pub(super) fn request_metadata(&self) -> Metadata {
        let mut metadata = self.metadata.clone();
        let Some(parent) = &self.parent else {
            return metadata;
        };
        for key in [TRACEPARENT, TRACESTATE] {
            if metadata.get(key).is_none()
                && let Some(value) = parent.metadata().get(key)
            {
                metadata
                    .append(key, value)
                    .expect("metadata that was received can be sent");
            }
        }
        metadata
    }

    /// Returns the call whose end cancels these calls. A background context never ends, so calls need not watch it.
    pub(super) fn parent(&self) -> Option<&Context> {
        self.parent.as_ref().filter(|it| it.is_of_call())
    }

    /// Returns whether a handler passes its own call on, as a generated client does that is served as a gateway.
    pub(super) fn forwards(&self, method: &MethodDescriptor) -> bool {
        self.parent
            .as_ref()
            .is_some_and(|parent| parent.state().has_arrived() && parent.path() == method.path)
    }

    pub(super) const fn captured(&self) -> Option<&ResponseMetadata> {
        self.capture.as_ref()
    }
}

impl From<&Context> for CallOptions {
    fn from(context: &Context) -> Self {
        Self {
            // A background context has no path.
            is_nested: !context.path().is_empty(),
            latest: context.deadline(),
            parent: Some(context.clone()),
            ..Self::default()
        }
    }
}

/// The deadline, so that `client.with(Duration::from_secs(2))` sets it.
impl From<Duration> for CallOptions {
    fn from(deadline: Duration) -> Self {
        Self::new().deadline(deadline)
    }
}

impl From<&Self> for CallOptions {
    fn from(options: &Self) -> Self {
        options.clone()
    }
}

/// Receives the metadata of a response: `client.with(CallOptions::new().capture(&metadata))`.
///
/// A clone is another handle of the same metadata. The handle contains the metadata of the call that was answered last, so concurrent calls
/// need a handle each.
#[derive(Clone, Debug, Default)]
pub struct ResponseMetadata(Arc<Mutex<Blocks>>);

#[derive(Debug, Default)]
struct Blocks {
    headers: Metadata,
    trailers: Metadata,
}

impl ResponseMetadata {
    /// Creates an empty handle, which calls fill.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the initial metadata, which is available when the call returns. A bidirectional call can return before the server has
    /// answered. Its initial metadata is available with the first item of the response stream at the latest.
    #[must_use]
    pub fn headers(&self) -> Metadata {
        self.lock().headers.clone()
    }

    /// Returns the trailing metadata, which is available when the response, or the end of the response stream, was read. For a failed call,
    /// the [`Status`] contains the same metadata.
    #[must_use]
    pub fn trailers(&self) -> Metadata {
        self.lock().trailers.clone()
    }

    /// Stores the metadata of a response or of a failed call.
    pub(super) fn take_head(&self, result: Result<Response>) -> Result<Response> {
        match result {
            Ok(mut response) => {
                self.set_headers(mem::take(&mut response.metadata));
                Ok(response)
            }
            Err(status) => {
                self.set_headers(Metadata::new());
                self.set_trailers(status.metadata().clone());
                Err(status)
            }
        }
    }

    pub(super) fn set_headers(&self, headers: Metadata) {
        *self.lock() = Blocks {
            headers,
            trailers: Metadata::new(),
        };
    }

    pub(super) fn set_trailers(&self, trailers: Metadata) {
        self.lock().trailers = trailers;
    }

    fn lock(&self) -> MutexGuard<'_, Blocks> {
        // The two fields are assigned independently, so a panic between the assignments leaves valid metadata.
        lock(&self.0)
    }
}

/// Returns the time `deadline` from now, or `None` if that time is outside the range of the clock.
#[inline]
pub(super) fn after(deadline: Option<Duration>) -> Option<Instant> {
    deadline.and_then(|deadline| Instant::now().checked_add(deadline))
}

fn earliest(a: Option<Instant>, b: Option<Instant>) -> Option<Instant> {
    a.into_iter().chain(b).min()
}
