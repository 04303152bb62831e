//! [`Call`]: an incoming call, with one method for each shape. Each method decodes the requests, runs the handler and encodes the
//! responses. [`guard`](super::guard) enforces the deadline and catches panics until the response begins. [`Responses`] does the same for a
//! response stream.

use std::{
    future::poll_fn,
    marker::PhantomData,
    mem,
    pin::{Pin, pin},
    task::{Context as TaskContext, Poll, ready},
};

use bytes::Bytes;

use super::{precheck::enter, requests::yielding, subscription::Subscription};
use crate::{
    call::{
        Amount, Body, BodyStream, BoxFuture, CallError, CallState, Charge, Coding, Contained,
        Context, Decoding, Encoded, Expiry, Extensions, Method, Part, Request, Response, Side,
        Streaming, blamed, catch, check_metadata, contained,
    },
    encoding::Recipient,
    message::{
        Codec, Metadata, MethodDescriptor, Priority, Result, SizeLimits, Status,
        agreement::mark_compared,
    },
    platform::{Instant, has_workers, wake_worker},
};

/// An incoming call to a method of the service. `A` is the type of its result, which is always [`Response`].
#[derive(Debug)]
pub struct Call<A = Response> {
    body: Body,
    codec: Codec,
    deadline: Option<Instant>,
    /// The origin of the deadline.
    side: Side,
    /// Values of middleware, which live as long as the call.
    _extensions: Extensions,
    state: CallState,
    method: &'static MethodDescriptor,
    context: HandlerContext,
    /// Memory of the decoded request. The call holds it for as long as the handler may use the request.
    decoding: Decoding,
    result: PhantomData<fn() -> A>,
}

#[allow(
    clippy::manual_async_fn,
    reason = "an async fn stores its arguments twice, and they take up most of a call's memory"
)]
impl Call {
    #[inline]
    pub(super) fn new(
        mut request: Request,
        method: &'static MethodDescriptor,
        takes_context: bool,
    ) -> Self {
        Self {
            context: HandlerContext(
                takes_context.then(|| Context::of(&mut request)),
                request.sizes,
            ),
            side: Side::of_handler(request.attempt.has_own_deadline),
            body: request.body,
            codec: request.codec,
            deadline: request.deadline,
            _extensions: request.extensions,
            state: request.state,
            method,
            decoding: Decoding::default(),
            result: PhantomData,
        }
    }

    #[inline]
    pub(super) fn expiry(&self) -> Result<Expiry> {
        Expiry::new(Method::Known(self.method), self.side, self.deadline, None)
    }

    /// Returns the index of the method in the service's descriptor.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.method.index
    }

    /// Returns the context for the handler. The context is created only for methods that take one.
    pub fn context(&mut self) -> Context {
        self.context
            .0
            .clone()
            .expect("`Service::WITHOUT_CONTEXT` lists only methods without a context")
    }

    /// Serves a call with one request and one response.
    ///
    /// # Errors
    /// Returns the error of the handler, or the reason why the request could not be read or the response could not be encoded.
    pub fn unary<Q, R, E, F, Fut>(
        mut self,
        handler: F,
    ) -> impl Future<Output = Result<Response>> + Send
    where
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError,
        F: FnOnce(Q) -> Fut + Send,
        Fut: Future<Output = Result<R, E>> + Send,
    {
        async move {
            let request = match self.body.take_one() {
                Some(message) => self.decode(message)?,
                None => self.read_one().await?,
            };
            enter(self.state())?;
            let response = handler(request).await;
            self.answer(response)
        }
    }

    // The following shapes are boxed. The future of a service has the size of its largest method, and every call allocates that size.

    /// Serves a call with one request and a stream of responses.
    ///
    /// # Errors
    /// Returns the error of the handler, or the reason why the request could not be read.
    pub fn server_streaming<'f, Q, R, E, E2, F, Fut>(
        mut self,
        handler: F,
    ) -> BoxFuture<'f, Result<Response>>
    where
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError + 'f,
        E2: CallError + 'f,
        F: FnOnce(Q) -> Fut + Send + 'f,
        Fut: Future<Output = Result<Streaming<R, E2>, E>> + Send + 'f,
    {
        Box::pin(async move {
            let request = self.read_one().await?;
            enter(self.state())?;
            let responses = handler(request).await;
            self.answer_stream(responses)
        })
    }

    /// Serves a call with a stream of requests and one response.
    ///
    /// # Errors
    /// Returns the error of the handler, or the reason why the response could not be encoded. The handler receives errors of the request
    /// stream as items.
    pub fn client_streaming<'f, Q, R, E, E3, F, Fut>(
        mut self,
        handler: F,
    ) -> BoxFuture<'f, Result<Response>>
    where
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError + 'f,
        E3: CallError + 'f,
        F: FnOnce(Streaming<Q, E3>) -> Fut + Send + 'f,
        Fut: Future<Output = Result<R, E>> + Send + 'f,
    {
        Box::pin(async move {
            let requests = self.read_stream();
            enter(self.state())?;
            let response = handler(requests).await;
            self.answer(response)
        })
    }

    /// Serves a call with independent streams of requests and responses.
    ///
    /// # Errors
    /// Returns the error of the handler. The handler receives errors of the request stream as items.
    pub fn bidirectional<'f, Q, R, E, E2, E3, F, Fut>(
        mut self,
        handler: F,
    ) -> BoxFuture<'f, Result<Response>>
    where
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError + 'f,
        E2: CallError + 'f,
        E3: CallError + 'f,
        F: FnOnce(Streaming<Q, E3>) -> Fut + Send + 'f,
        Fut: Future<Output = Result<Streaming<R, E2>, E>> + Send + 'f,
    {
        Box::pin(async move {
            let requests = self.read_stream();
            enter(self.state())?;
            let responses = handler(requests).await;
            self.answer_stream(responses)
        })
    }

    /// Serves a one-way call. The response is empty and is sent after the handler has completed, on transports that require a response.
    ///
    /// # Errors
    /// Returns the reason why the request could not be read.
    pub fn oneway<Q, F, Fut>(mut self, handler: F) -> impl Future<Output = Result<Response>> + Send
    where
        Q: Send + 'static,
        F: FnOnce(Q) -> Fut + Send,
        Fut: Future<Output = ()> + Send,
    {
        async move {
            let request = self.read_one().await?;
            // The call may have waited for its turn, and its caller has left.
            self.expiry()?;
            enter(self.state())?;
            let mut slot = self
                .method
                .concurrent
                .then(|| self.state().slot())
                .flatten();
            let mut handler = pin!(handler(request));
            poll_fn(|cx| {
                let polled = handler.as_mut().poll(cx);
                slot.take().inspect(|slot| slot.release());
                polled
            })
            .await;
            // The empty message is the encoding of `google.protobuf.Empty`. Only gRPC sends it.
            self.finish(Bytes::new())
        }
    }

    /// Reads the arguments that precede a stream of requests. `pick` finds them in the first message.
    #[doc(hidden)]
    pub async fn arguments<Q: 'static, A>(&mut self, pick: fn(Q) -> Option<A>) -> Result<A> {
        let first = self.body.next().await.transpose()?;
        wake_worker().await;
        let len_bytes = first.as_ref().map_or(0, Bytes::len);
        let first = first.map(|first| self.decode(first)).transpose()?;
        // The transport charges a message only until the next one is read, but the handler keeps its arguments.
        self.decoding
            .add(len_bytes, payer(self.state(), self.method))?;
        first.and_then(pick).ok_or_else(|| {
            Status::invalid_argument(format!(
                "{}: the first message of the stream must have the field `arguments`",
                self.method.path
            ))
        })
    }

    /// Answers a call to a method that the generated code does not know.
    ///
    /// # Errors
    /// Always returns `UNIMPLEMENTED`.
    pub fn unimplemented(self) -> Result<Response> {
        Err(super::lookup::no_such_method(
            self.method.service().name,
            self.method.name(),
        ))
    }

    #[inline]
    fn state(&self) -> &CallState {
        self.context.0.as_ref().map_or(&self.state, Context::state)
    }

    #[inline]
    fn request_sizes(&self) -> SizeLimits {
        let sizes = self.context.1;
        sizes.max_message_bytes(self.method.limit_within(sizes))
    }

    /// Reads a request that must consist of exactly one message.
    async fn read_one<Q: Send + 'static>(&mut self) -> Result<Q> {
        let path = self.method.path;
        let body = &mut self.body;
        let is_stream = body.is_stream();
        let message = match body.next().await {
            Some(message) => message?,
            None => return Err(wrong_number(path, "no message")),
        };
        if is_stream && let Some(extra) = body.next().await {
            extra?;
            return Err(wrong_number(path, "more than one message"));
        }
        // The small one-way calls of clients without a `Sequencer` keep their order only while they do not wait.
        if is_stream
            && (!self.method.oneway || message.len() > crate::message::limits::MAX_HEAD_BYTES)
        {
            wake_worker().await;
        }
        self.decode(message)
    }

    // `decode`, `answer` and `finish` are inlined because messages would otherwise be copied in and out.
    #[inline(always)]
    fn decode<Q: 'static>(&mut self, message: Bytes) -> Result<Q> {
        let state = self.context.0.as_ref().map_or(&self.state, Context::state);
        let (payer, sizes) = (|| payer(state, self.method), self.request_sizes());
        let (len_bytes, recipient) = (message.len(), recipient(state));
        let decode = || {
            Coding::of_requests(self.method).decode(message, self.codec, sizes, self.method.path)
        };
        self.decoding
            .track(len_bytes, payer, || recipient.decodes(decode))
            .map_err(|status| blamed(is_plain_json(state), status))
    }

    fn read_stream<Q: Send + 'static, E: CallError>(&mut self) -> Streaming<Q, E> {
        let body = yielding(mem::replace(&mut self.body, Body::empty()));
        let state = self.state();
        Streaming::from_body(
            body,
            self.codec,
            self.request_sizes(),
            self.method.path,
            Coding::of_requests(self.method),
        )
        .of_requests(
            payer(state, self.method),
            recipient(state),
            is_plain_json(state),
        )
    }

    #[inline(always)]
    fn answer<R: Send + 'static, E: CallError>(&self, response: Result<R, E>) -> Result<Response> {
        let encoded = response.map_err(Status::of_error).and_then(|response| {
            Coding::of_responses(self.method).encode_owned(
                response,
                self.codec,
                self.method.limit_within(self.context.1),
                self.method.path,
            )
        });
        match encoded {
            Ok(message) => self.finish(message),
            Err(status) => Err(self.context.fail(self.method, status)),
        }
    }

    fn answer_stream<R, E, E2>(mut self, responses: Result<Streaming<R, E2>, E>) -> Result<Response>
    where
        R: Send + 'static,
        E: CallError,
        E2: CallError,
    {
        let stream =
            responses.map_err(|error| self.context.fail(self.method, Status::of_error(error)))?;
        let metadata = self.context.headers(self.method)?;
        let shutdown = self
            .state()
            .shutdown()
            .filter(|_| stream.ends_at_shutdown());
        let subscribed = self
            .state()
            .rare()
            .and_then(|rare| rare.streams.subscribed.as_ref());
        let holds_head = self
            .state()
            .rare()
            .is_some_and(|rare| rare.streams.holds_head);
        let body = Body::stream(Responses {
            subscription: shutdown.map(|shutdown| Subscription::new(shutdown, subscribed)),
            stream: contained(Encoded::new(
                stream,
                Coding::of_responses(self.method),
                self.codec,
                self.method.limit_within(self.context.1),
                self.method.path,
            )),
            method: self.method,
            // The deadline may have passed while the handler ran. The stream then begins with that error.
            expiry: self.expiry(),
            context: mem::take(&mut self.context),
            wakes_worker: !holds_head && has_workers(),

            _decoding: mem::take(&mut self.decoding),
        });
        Ok(Response { metadata, body })
    }

    #[inline(always)]
    fn finish(&self, message: Bytes) -> Result<Response> {
        if self.context.0.is_none() {
            return Ok(Response::new(Body::one(message)));
        }
        let metadata = self.context.headers(self.method)?;
        let body = Body::one_with(message, self.context.trailers(self.method)?);
        Ok(Response { metadata, body })
    }
}

/// Encodes the messages of a response stream until the stream ends, fails, panics or reaches the deadline.
struct Responses<R: 'static, E> {
    stream: Contained<Encoded<R, E>>,
    method: &'static MethodDescriptor,
    expiry: Result<Expiry>,
    /// Sending the head has woken the connection, which must not wait for the first item.
    wakes_worker: bool,
    subscription: Option<Subscription>,
    context: HandlerContext,

    /// Held until the stream is dropped, because the stream may contain the request.
    _decoding: Decoding,
}

impl<R, E> Unpin for Responses<R, E> {}

impl<R: Send + 'static, E: CallError> BodyStream for Responses<R, E> {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let this = &mut *self;
        if mem::take(&mut this.wakes_worker) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let mut poll_stream = |cx: &mut TaskContext<'_>| {
            catch(this.method.path, "handler", || this.stream.poll(cx, amount))
                .unwrap_or_else(|panicked| this.stream.fail(panicked))
        };
        let mut poll = |cx: &mut TaskContext<'_>| match &mut this.subscription {
            Some(subscription) => subscription.poll(cx, &mut poll_stream),
            None => poll_stream(cx),
        };
        let end = match &mut this.expiry {
            Err(status) => Err(status.clone()),
            // The timer is checked before the stream: a stream that is always ready would otherwise never reach `expiry.poll`.
            Ok(expiry) => match expiry.check() {
                Some(status) => Err(status),
                None => match poll(cx) {
                    Poll::Ready(Some(Ok(messages))) => {
                        return Poll::Ready(Ok(Part::Messages(messages)));
                    }
                    Poll::Ready(Some(Err(status))) => Err(status),
                    Poll::Ready(None) => this.context.trailers(this.method),
                    Poll::Pending => Err(ready!(expiry.poll(cx))),
                },
            },
        };
        Poll::Ready(
            end.map(Part::End)
                .map_err(|status| this.context.fail(this.method, status)),
        )
    }
}

/// The context of the handler, if the method takes one, and the limits of the call. Dropping this value marks the context as ended.
#[derive(Debug, Default)]
struct HandlerContext(Option<Context>, SizeLimits);

impl HandlerContext {
    /// Takes the initial metadata that the handler has set.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the metadata exceeds the limit of the transports.
    #[inline]
    fn headers(&self, method: &MethodDescriptor) -> Result<Metadata> {
        self.take(method, Context::take_headers)
    }

    /// Takes the trailing metadata that the handler has set.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the metadata exceeds the limit of the transports.
    #[inline]
    fn trailers(&self, method: &MethodDescriptor) -> Result<Metadata> {
        self.take(method, Context::take_trailers)
    }

    #[inline]
    fn take(
        &self,
        method: &MethodDescriptor,
        take: impl FnOnce(&Context) -> Metadata,
    ) -> Result<Metadata> {
        let Some(context) = &self.0 else {
            return Ok(Metadata::new());
        };
        let metadata = take(context);
        check_metadata(&metadata, self.1.of_responses(), method.path, "response")?;
        Ok(metadata)
    }

    /// Returns the status of a call whose handler has failed. The metadata that the handler has set is added to the status, because a
    /// failed call has only one block of metadata, the trailing one.
    fn fail(&self, method: &MethodDescriptor, status: Status) -> Status {
        let mut status = mark_compared(status, method)
            .of_handler()
            .in_method(method.path);
        let Some(context) = &self.0 else {
            return status;
        };
        let mut metadata = mem::take(status.metadata_mut());
        metadata.extend(context.take_headers());
        metadata.extend(context.take_trailers());
        if self.1.allow_in_status(&metadata, status.code()) {
            status.with_metadata(metadata)
        } else {
            status
        }
    }
}

impl Drop for HandlerContext {
    #[inline]
    fn drop(&mut self) {
        if let Some(context) = &self.0 {
            context.end();
        }
    }
}

fn is_plain_json(state: &CallState) -> bool {
    state.rare().is_some_and(|rare| rare.schema.is_plain_json)
}

/// Returns an empty charge for the decoded requests of a call. The layers have admitted the call, so it may use the reserve of its method.
fn payer(state: &CallState, method: &MethodDescriptor) -> Option<Charge> {
    let memory = state.arrival.as_ref()?.memory.as_ref()?;
    Some(Charge::new(memory, method.priority == Priority::Critical))
}

/// Returns the rules by which the serde values of a request are read.
#[inline]
fn recipient(state: &CallState) -> Recipient {
    match state.rare() {
        Some(rare) if rare.schema.tolerates_conflicts => Recipient::Program,
        _ => Recipient::Handler,
    }
}

/// Returns the status that the gRPC specification requires for a wrong number of messages.
fn wrong_number(path: &str, got: &str) -> Status {
    Status::unimplemented(format!(
        "{path} takes exactly one request message, and got {got}"
    ))
}
