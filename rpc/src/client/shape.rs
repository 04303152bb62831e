//! The calls of a client, one method for each shape: encode, dispatch and decode, within the deadline of the call.

use std::{any::Any, future::poll_fn, pin::pin, sync::Arc, task::Poll};

use bytes::Bytes;

use super::oneway::{carry, send_singly};
use super::{
    handle::Client,
    incoming::Responses,
    options::{CallOptions, ResponseMetadata, after},
    outbound::{Outbound, OutboundStream},
    outgoing::{Progress, Requests},
    pending::PendingCall,
};
use crate::{
    call::{
        Attempt, Batch, Body, CallError, CallState, Channel, Coding, Dispatch, Encoded, Expiry,
        Method, Origin, Request, Response, Side, Streaming, Terminal as _,
        oneway::{Delivery, MAX_BUNDLE_BYTES},
    },
    encoding::Recipient,
    message::{
        Code, Codec, Metadata, MethodDescriptor, Result, SizeLimits, Status,
        agreement::{Claimed, Declared},
    },
    platform::Instant,
};

impl<C: Dispatch> Client<C> {
    /// Makes a call with one request and one response. `request` is a value of the method's request type.
    ///
    /// # Errors
    /// Returns the status of the call, converted to the error type of the trait.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call and drops its handler.
    pub async fn unary<Q, R, E>(
        &self,
        method: &'static MethodDescriptor,
        request: impl Outbound<Q>,
    ) -> Result<R, E>
    where
        R: Send + 'static,
        E: CallError,
    {
        // Nearly all calls use this future. It is therefore kept small: the rare paths are boxed.
        let mut call = self.begin(method).map_err(Status::returned::<E>)?;
        let codec = self.channel.terminal().codec(method.service());
        let message = call
            .encode(codec, &request)
            .map_err(Status::returned::<E>)?;
        let dispatched = call.request(codec, Body::one(message));
        let result = call
            .expiry
            .run(pin!(self.channel.dispatch(dispatched)))
            .await;
        match call.captured(result) {
            Ok(mut response) => match response.body.take_one() {
                Some(message) => {
                    // The allocator can then reuse the memory of the request for the response.
                    drop(request);
                    call.decode(codec, message, response.body)
                }
                None => Box::pin(self.read_one(&mut call, codec, response, None)).await,
            },
            Err(status) if call.may_encode_again(&status, codec) => {
                Box::pin(async {
                    let (response, codec) = self.dispatch_again(&mut call, request).await?;
                    self.read_one(&mut call, codec, response, None).await
                })
                .await
            }
            Err(status) => Err(with_advice(method, status)),
        }
        .map_err(|status| received::<R, E>(method, status))
    }

    /// Makes a call with one request and a stream of responses.
    ///
    /// # Errors
    /// Returns the status of the call, converted to the error type of the trait. An error after the first response ends the stream.
    ///
    /// # Cancel safety
    /// Dropping the future or the stream cancels the call.
    pub async fn server_streaming<Q, R, E, E2>(
        &self,
        method: &'static MethodDescriptor,
        request: impl Outbound<Q>,
    ) -> Result<Streaming<R, E2>, E>
    where
        R: Send + 'static,
        E: CallError,
        E2: CallError,
    {
        let call = async {
            let mut call = self.begin(method)?;
            let (response, codec) = self.dispatch_one(&mut call, request).await?;
            Ok(read_stream(call, codec, None, response.body, None))
        };
        call.await
            .map_err(|status| received::<R, E>(method, status))
    }

    /// Makes a call with a stream of requests and one response. An error in `requests` cancels the call and is returned.
    ///
    /// # Errors
    /// Returns the status of the call, converted to the error type of the trait.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    pub async fn client_streaming<Q, R, E, E3>(
        &self,
        method: &'static MethodDescriptor,
        requests: impl OutboundStream<Q, E3>,
    ) -> Result<R, E>
    where
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError,
        E3: CallError,
    {
        let call = async {
            let mut call = self.begin(method)?;
            let (request, progress) = self.stream(&call, requests)?;
            let codec = request.codec;
            let dispatched = unless_failed(&progress, self.channel.dispatch(request));
            let result = call.expiry.run(pin!(dispatched)).await;
            let response = call.captured(result)?;
            self.read_one(&mut call, codec, response, Some(&progress))
                .await
        };
        call.await
            .map_err(|status| received::<R, E>(method, status))
    }

    /// Makes a call with independent streams of requests and responses. An error in `requests` cancels the call and is returned.
    ///
    /// The future completes when the server has answered, which may be before the first response, or as soon as `requests` has no message
    /// to send. Waiting longer could deadlock: the caller may need a response to produce its next request, and the server may need that
    /// request to answer.
    ///
    /// # Errors
    /// Returns the status of the call, converted to the error type of the trait. An error after this method has returned ends the stream.
    ///
    /// # Cancel safety
    /// Dropping the future or the stream cancels the call.
    pub async fn bidirectional<Q, R, E, E2, E3>(
        &self,
        method: &'static MethodDescriptor,
        requests: impl OutboundStream<Q, E3>,
    ) -> Result<Streaming<R, E2>, E>
    where
        C: Clone,
        Q: Send + 'static,
        R: Send + 'static,
        E: CallError,
        E2: CallError,
        E3: CallError,
    {
        let call = async {
            let mut call = self.begin(method)?;
            let (request, progress) = self.stream(&call, requests)?;
            let (codec, capture) = (request.codec, call.capture());
            if let Some(capture) = &capture {
                // Removes the metadata of earlier calls, since this method can return before the server has answered.
                capture.set_headers(Metadata::new());
            }
            let mut pending = PendingCall::new(self.channel.clone(), request, capture);
            let answered = call.expiry.run(pin!(pending.answer(&progress))).await;
            let (pending, body) = match call.captured_error(answered)? {
                Some(response) => (None, response.body),
                None => (Some(pending.detach()), Body::empty()),
            };
            Ok(read_stream(call, codec, pending, body, Some(progress)))
        };
        call.await
            .map_err(|status| received::<R, E>(method, status))
    }

    /// Makes a one-way call: one request and no response. The future completes when the transport has queued the request. A call that
    /// cannot be queued is counted and logged. [`flush`](Self::flush) waits for the call, and reports its failure.
    pub async fn oneway<Q>(&self, method: &'static MethodDescriptor, request: impl Outbound<Q>)
    where
        C: Clone,
    {
        let may_bundle = self.may_bundle(method);
        let mut encoded = None;
        if may_bundle && let Ok(call) = self.begin(method) {
            encoded = call.encode(Codec::Postcard, &request).ok();
            let queue = (method.service().name, method.priority);
            if encoded
                .as_ref()
                .is_some_and(|it| Delivery::join(self.deliveries(), queue, method, it))
            {
                return;
            }
        }
        let options = self.options.as_deref();
        let priority = options.map_or(method.priority, |options| options.priority_of(method));
        let is_ordered = options.is_none_or(|options| !options.is_unordered);
        let delivery = Delivery::new(
            self.deliveries(),
            is_ordered.then(|| (method.service().name, priority)),
            0,
        );
        if delivery.is_ordered()
            && encoded
                .as_ref()
                .is_some_and(|it| it.len() <= MAX_BUNDLE_BYTES)
        {
            delivery.lead(method);
        }
        let queued = async {
            let (mut call, mut request) = (self.begin(method)?, Some(request));
            let mut codec = self.channel.terminal().codec(method.service());
            let mut is_first = true;
            while let Some(outbound) = request.take() {
                let message = match encoded.take().filter(|_| codec == Codec::Postcard) {
                    Some(message) => message,
                    None => call.encode(codec, &outbound)?,
                };
                // A one-way call carries its outline, so only another codec than protobuf can make it begin again.
                request = (is_first && codec != Codec::Protobuf).then_some(outbound);
                match self.queue(&mut call, codec, message, &delivery).await {
                    Err(status) if request.is_some() && call.may_encode_again(&status, codec) => {
                        (is_first, codec) =
                            (false, self.channel.terminal().codec(method.service()));
                    }
                    result => return result.map_err(|status| with_advice(method, status)),
                }
            }
            Ok(())
        };
        if let Err(status) = queued.await {
            delivery.dropped(method.path, status);
        }
    }

    /// Returns whether nothing but its message distinguishes a one-way call from the previous one.
    fn may_bundle(&self, method: &'static MethodDescriptor) -> bool {
        let channel = (&self.channel as &dyn Any).downcast_ref::<Channel>();
        self.options.is_none()
            && method.deadline.is_none()
            && !method.concurrent
            && channel.is_some_and(|it| {
                it.is_plain
                    && !it.deliveries.is_closed()
                    && it.codec(method.service()) == Codec::Postcard
            })
    }

    /// Dispatches a one-way call, and returns when it is queued.
    async fn queue(
        &self,
        call: &mut Outgoing<'_>,
        codec: Codec,
        message: Bytes,
        delivery: &Arc<Delivery>,
    ) -> Result<()>
    where
        C: Clone,
    {
        let mut channel = self.channel.clone();
        if let Some(channel) = (&mut channel as &mut dyn Any).downcast_mut::<Channel>() {
            channel.flush_on_drop = None;
        }
        let request = call.request(codec, Body::one(message));
        let (method, leader) = (call.method, Arc::downgrade(delivery));
        let carried = carry(delivery, request, move |request| async move {
            let result = channel.dispatch(request).await;
            let rest = leader.upgrade().and_then(|leader| match &result {
                Ok(_) => leader.left_behind().map(|all| (all, 0)),
                Err(status) => leader.refused(status),
            });
            match rest {
                Some(rest) => Box::pin(send_singly(&channel, method, rest, result)).await,
                None => result,
            }
        });
        call.expiry.run(pin!(carried)).await
    }

    fn begin(&self, method: &'static MethodDescriptor) -> Result<Outgoing<'_>> {
        let (options, mut sizes) = (
            self.options.as_deref(),
            self.channel.terminal().size_limits(),
        );
        let (deadline, parent) = match options {
            Some(options) => {
                options.check(method, sizes)?;
                (options.deadline_of(method), options.parent().cloned())
            }
            None => (after(method.deadline), None),
        };
        Ok(Outgoing {
            method,
            options,
            limit_bytes: match options {
                Some(options) => options.limit_of(method, &mut sizes),
                None => method.limit_within(sizes),
            },
            sizes,
            deadline,
            claimed: match options {
                Some(options) if options.is_unclaimed => Claimed::Nothing,
                _ => Claimed::Method,
            },
            expiry: Expiry::new(Method::Known(method), Side::Client, deadline, parent)?,
        })
    }

    async fn dispatch_one<Q>(
        &self,
        call: &mut Outgoing<'_>,
        request: impl Outbound<Q>,
    ) -> Result<(Response, Codec)> {
        let service = call.method.service();
        let codec = self.channel.terminal().codec(service);
        let message = call.encode(codec, &request)?;
        match self.dispatch_message(call, codec, message).await {
            Err(status) if call.may_encode_again(&status, codec) => {
                self.dispatch_again(call, request).await
            }
            result => Ok((result.map_err(|it| with_advice(call.method, it))?, codec)),
        }
    }

    /// Encodes and sends the call again, in the codec that the channel returns now. The server may be
    /// another one than before, so the call carries its outline.
    async fn dispatch_again<Q>(
        &self,
        call: &mut Outgoing<'_>,
        request: impl Outbound<Q>,
    ) -> Result<(Response, Codec)> {
        if call.claimed == Claimed::Method {
            call.claimed = Claimed::MethodAgain;
        }
        let codec = self.channel.terminal().codec(call.method.service());
        let message = call.encode(codec, &request)?;
        drop(request);
        let response = self
            .dispatch_message(call, codec, message)
            .await
            .map_err(|it| with_advice(call.method, it))?;
        Ok((response, codec))
    }

    async fn dispatch_message(
        &self,
        call: &mut Outgoing<'_>,
        codec: Codec,
        message: Bytes,
    ) -> Result<Response> {
        let request = call.request(codec, Body::one(message));
        let result = call.expiry.run(pin!(self.channel.dispatch(request))).await;
        call.captured(result)
    }

    /// Creates a request with a stream of messages.
    fn stream<Q, E3>(
        &self,
        call: &Outgoing<'_>,
        requests: impl OutboundStream<Q, E3>,
    ) -> Result<(Request, Arc<Progress>)>
    where
        Q: Send + 'static,
        E3: CallError,
    {
        let codec = self.channel.terminal().codec(call.method.service());
        let (first, requests) = requests.split();
        let first = first.map(|first| call.encode(codec, &first)).transpose()?;
        let progress = Arc::new(Progress::default());
        let body = Body::stream(Requests {
            stream: Encoded::new(
                requests,
                Coding::of_requests(call.method),
                codec,
                call.limit_bytes,
                call.method.path,
            )
            .after(first),
            path: call.method.path,
            progress: Arc::clone(&progress),
        });
        Ok((call.request(codec, body), progress))
    }

    async fn read_one<R: Send + 'static>(
        &self,
        call: &mut Outgoing<'_>,
        codec: Codec,
        response: Response,
        progress: Option<&Progress>,
    ) -> Result<R> {
        let path = call.method.path;
        let mut body = response.body;
        let message = if body.is_stream() {
            let read = async {
                let message = body
                    .next()
                    .await
                    .unwrap_or_else(|| Err(wrong_number(path, "none")))?;
                match body.next().await {
                    None => Ok(message),
                    Some(Ok(_)) => Err(wrong_number(path, "more than one")),
                    Some(Err(status)) => Err(status),
                }
            };
            let read = async {
                match progress {
                    Some(progress) => unless_failed(progress, read).await,
                    None => read.await,
                }
            };
            let result = call.expiry.run(pin!(read)).await;
            // A call with a response was accepted.
            call.captured_error(result.map_err(Status::with_accepted))?
        } else {
            body.take_one().ok_or_else(|| wrong_number(path, "none"))?
        };
        call.decode(codec, message, body)
    }
}

/// Returns the stream of responses. While `pending` waits for the answer of the server, `body` is empty.
fn read_stream<R: Send + 'static, E2: CallError>(
    call: Outgoing<'_>,
    codec: Codec,
    pending: Option<PendingCall>,
    body: Body,
    progress: Option<Arc<Progress>>,
) -> Streaming<R, E2> {
    let (capture, sizes) = (call.capture(), call.response_sizes());
    let Outgoing { method, expiry, .. } = call;
    let body = if expiry.is_never() && progress.is_none() && capture.is_none() {
        body
    } else {
        Body::stream(Responses {
            pending,
            body,
            batch: Batch::EMPTY,
            expiry,
            progress,
            capture,
        })
    };
    let coding = Coding::of_responses(method);
    Streaming::from_body(body, codec, sizes, method.path, coding)
}

/// One call with its options applied.
struct Outgoing<'a> {
    method: &'static MethodDescriptor,
    options: Option<&'a CallOptions>,
    limit_bytes: usize,
    sizes: SizeLimits,
    deadline: Option<Instant>,
    claimed: Claimed,
    expiry: Expiry,
}

impl Outgoing<'_> {
    fn encode<Q>(&self, codec: Codec, request: &impl Outbound<Q>) -> Result<Bytes> {
        request
            .encode_for(self.method, codec, self.limit_bytes)
            .map_err(Status::with_not_accepted)
    }

    /// Decodes `message`, the only message of the response. `body` has ended and contains the trailing metadata.
    #[inline]
    fn decode<R: 'static>(&self, codec: Codec, message: Bytes, mut body: Body) -> Result<R> {
        if let Some(capture) = self.options.and_then(CallOptions::captured) {
            capture.set_trailers(body.take_trailers());
        }
        let path = self.method.path;
        let coding = Coding::of_responses(self.method);
        Recipient::Caller.decodes(|| coding.decode(message, codec, self.response_sizes(), path))
    }

    #[inline]
    const fn response_sizes(&self) -> SizeLimits {
        self.sizes.max_message_bytes(self.limit_bytes)
    }

    #[inline]
    fn request(&self, codec: Codec, body: Body) -> Request {
        // Built in one expression, because moving a request after it was changed is expensive.
        let Some(options) = self.options else {
            return Request {
                deadline: self.deadline,
                sizes: self.sizes,
                claimed: self.claimed,
                ..Request::new(self.method, codec, body)
            };
        };
        let method = self.method;
        Request {
            metadata: options.request_metadata(),
            deadline: self.deadline,
            sizes: self.sizes,
            priority: options.priority_of(method),
            compression: options.compression(),
            attempt: Attempt {
                origin: if options.is_nested {
                    Origin::Handler
                } else {
                    Origin::Program
                },
                wait: options.wait,
                ..Attempt::FIRST
            },
            claimed: self.claimed,
            state: if options.forwards(method) {
                CallState::forwarded()
            } else {
                CallState::new()
            },
            ..Request::new(method, codec, body)
        }
    }

    /// Returns whether the call may be sent again because the server needs its outline, or because the
    /// connection for which the codec was chosen was replaced.
    fn may_encode_again(&self, status: &Status, codec: Codec) -> bool {
        Declared::is_asked(self.method, status)
            || codec != Codec::Protobuf
                && status.is_wrong_codec()
                && (self.method.idempotent || !status.was_accepted())
    }

    fn capture(&self) -> Option<ResponseMetadata> {
        self.options.and_then(CallOptions::captured).cloned()
    }

    #[inline]
    fn captured(&self, result: Result<Response>) -> Result<Response> {
        match self.options.and_then(CallOptions::captured) {
            Some(capture) => capture.take_head(result),
            None => result,
        }
    }

    fn captured_error<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(status) = &result
            && let Some(capture) = self.options.and_then(CallOptions::captured)
        {
            capture.set_trailers(status.metadata().clone());
        }
        result
    }
}

/// Runs `future`. If the request stream fails, returns the error of the stream instead, even if `future` has completed.
async fn unless_failed<T>(
    progress: &Progress,
    future: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let polled = future.as_mut().poll(cx);
        match progress.poll_failure(cx) {
            Poll::Ready(status) => Poll::Ready(Err(status)),
            Poll::Pending => polled,
        }
    })
    .await
}

/// Converts the status of a call with responses of the type `R` into the error for the caller.
#[cold]
fn received<R: 'static, E: CallError>(method: &MethodDescriptor, status: Status) -> E {
    Coding::<R>::of_responses(method).error()(status)
}

/// Adds the likely cause if the server does not know a service that was declared from a schema.
#[cold]
fn with_advice(method: &MethodDescriptor, status: Status) -> Status {
    let is_unknown = status.code() == Code::Unimplemented;
    match is_unknown.then(|| method.service().misnamed()).flatten() {
        Some(advice) => status.with_advice(&advice),
        None => status,
    }
}

/// Returns the status that the gRPC specification requires for a wrong number of messages.
fn wrong_number(path: &str, got: &str) -> Status {
    Status::unimplemented(format!(
        "{path} must return exactly one message, but {got} arrived"
    ))
}
