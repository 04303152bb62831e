//! The server's half of a call: converts an HTTP request into a [`Request`], and a [`Response`] or a status into an HTTP response. It does
//! not depend on how HTTP messages are transported.

use std::{
    future::ready,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures_util::FutureExt;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method as HttpMethod, StatusCode,
    header::{ACCEPT, ALLOW, CONTENT_TYPE, USER_AGENT},
    request::Parts,
    uri::PathAndQuery,
};
use tokio::time::Instant;

use super::caller::Callers;
use crate::{
    call::{
        Arrival, Body, CallMemory, Compression, Dispatch, Method, Peer, Request, Response,
        Subscribed, check_metadata, oneway::SequenceSlot,
    },
    message::{
        Codec, MAX_MESSAGE_BYTES, Metadata, MethodDescriptor, Priority, Result, SizeLimits, Status,
        agreement::{Claim, Claimed},
    },
    server::{admission::InboundMemory, execute, panicked},
    transport::grpc::{
        http2::ReceivedBody,
        protocol::{
            Inbound, Outbound, Requests, Side, claim,
            encoding::{self, Encoding},
            headers::{self, GRPC_ACCEPT_ENCODING, GRPC_ENCODING, OfRequest, priority_name},
            status, timeout,
        },
    },
};

/// Encodings and size limits of the messages that a server reads and writes.
#[derive(Clone, Debug)]
pub(crate) struct MessageOptions {
    accept: Vec<Encoding>,
    accept_header: Option<HeaderValue>,
    send: Vec<Encoding>,
    /// Limit of this transport. `None` if the limit of the dispatch applies.
    max_message_bytes: Option<usize>,
    /// Whether these are the options of a `GrpcService`, whose dispatch decides about the compression of responses.
    is_service: bool,
}

impl Default for MessageOptions {
    /// Returns the options of a `GrpcService`, which accept compressed requests and use the size limits of the methods.
    fn default() -> Self {
        Self {
            is_service: true,
            ..Self::new(Encoding::ALL.to_vec(), Vec::new(), None)
        }
    }
}

impl MessageOptions {
    pub(crate) fn new(
        accept: Vec<Encoding>,
        send: Vec<Encoding>,
        max_message_bytes: Option<usize>,
    ) -> Self {
        Self {
            accept_header: headers::encodings(&accept),
            accept,
            send,
            max_message_bytes,
            is_service: false,
        }
    }

    /// Returns the limits of calls, and the limit for their requests, which may be lower.
    #[inline]
    fn sizes(&self, of_dispatch: SizeLimits) -> (SizeLimits, usize) {
        let Some(max_message_bytes) = self.max_message_bytes else {
            return (of_dispatch, of_dispatch.message_bytes());
        };
        let own = of_dispatch.max_message_bytes(max_message_bytes);
        (own.max(of_dispatch), own.message_bytes())
    }

    /// Returns whether the options neither limit nor compress messages.
    pub(super) fn are_plain(&self) -> bool {
        self.max_message_bytes.is_none() && self.accept == Encoding::ALL && self.send.is_empty()
    }

    /// Lets the default total of memory follow the limit of this transport.
    pub(super) fn fit(&self, memory: &InboundMemory) {
        memory.total.fit(self.sizes(SizeLimits::new()).1);
    }

    /// Returns the encoding of responses to a client that accepts these encodings.
    pub(super) fn response_encoding(&self, accepted: Option<&HeaderValue>) -> Option<Encoding> {
        encoding::listed(accepted?.as_bytes(), &self.send).next()
    }

    pub(crate) fn set_accept(&mut self, encodings: &[Encoding]) {
        self.accept_header = headers::encodings(encodings);
        self.accept = encodings.to_vec();
    }

    pub(crate) fn set_send(&mut self, encodings: &[Encoding]) {
        self.send = encodings.to_vec();
    }

    pub(crate) fn set_max_message_bytes(&mut self, max: usize) {
        self.max_message_bytes = Some(max).filter(|max| *max != MAX_MESSAGE_BYTES);
    }
}

/// What a server has decided about a call before it reads the headers.
pub(crate) struct Admitted {
    /// The method of the path, without its query.
    pub(super) method: Option<&'static MethodDescriptor>,
    pub(super) refusal: Option<Status>,
    /// `None` if the call is refused, or comes from this program.
    pub(super) memory: Option<CallMemory>,
    pub(super) slot: Option<Arc<SequenceSlot>>,
    pub(super) subscribed: Option<Subscribed>,
}

impl Admitted {
    #[inline]
    pub(super) fn new(
        method: Option<&'static MethodDescriptor>,
        memory: Result<Option<CallMemory>>,
    ) -> Self {
        let (memory, refusal) = match memory {
            Ok(memory) => (memory, None),
            Err(refusal) => (None, Some(refusal)),
        };
        Self {
            method,
            refusal,
            memory,
            slot: None,
            subscribed: None,
        }
    }

    /// Passes the state of the call to its request, and returns the memory of the call with that of the metadata.
    #[inline]
    pub(super) fn complete(self, request: &mut Request) -> Result<Option<CallMemory>> {
        if self.slot.is_some() || self.subscribed.is_some() {
            let rare = request.state.rare_mut();
            (rare.oneway.slot, rare.streams.subscribed) = (self.slot, self.subscribed);
        }
        let mut memory = self.memory;
        if let Some(memory) = &mut memory
            && !request.metadata.is_empty()
        {
            memory.add(request.metadata.size_bytes())?;
        }
        Ok(memory)
    }
}

/// Handles a request. Requests that are not gRPC receive an HTTP error, and all others a gRPC status.
///
/// The request is read before this function returns. The future is therefore small, and cheap to allocate and to move.
pub(crate) fn answer<'a, D: Dispatch, B: ReceivedBody>(
    dispatch: &'a D,
    options: &'a MessageOptions,
    peer: Peer,
    callers: &Callers,
    admitted: Admitted,
    request: http::Request<B>,
) -> impl Future<Output = http::Response<Outbound>> + use<'a, D, B> {
    match read_call(dispatch, options, peer, callers, admitted, request) {
        Ok((request, memory, reply)) => {
            execute(request, memory, |request| dispatch.dispatch(request))
                .map(|answered| reply.with(answered))
                .left_future()
        }
        Err(response) => ready(response).map(|response| *response).right_future(),
    }
}

/// Converts an HTTP request into a call.
///
/// # Errors
/// Returns the response to a request that does not reach a handler.
fn read_call<'a, D: Dispatch, B: ReceivedBody>(
    dispatch: &D,
    options: &'a MessageOptions,
    peer: Peer,
    callers: &Callers,
    mut admitted: Admitted,
    request: http::Request<B>,
) -> Result<(Request, Option<CallMemory>, Reply<'a>), Box<http::Response<Outbound>>> {
    let (parts, body) = request.into_parts();
    check_content_type(&parts.method, &parts.headers)?;
    if let Some(status) = admitted.refusal.take() {
        return Err(refused(&status).into());
    }
    let head = match Head::read(dispatch, options, callers, admitted.method, &parts) {
        Ok(head) => head,
        Err(Refusal::Status(status)) => return Err(refused(&status).into()),
        Err(Refusal::Encoding(status)) => {
            let mut response = refused(&status);
            let accepted = options
                .accept_header
                .clone()
                .unwrap_or_else(|| HeaderValue::from_static("identity"));
            response
                .headers_mut()
                .insert(GRPC_ACCEPT_ENCODING, accepted);
            return Err(response.into());
        }
    };
    let (encoding, limit_bytes) = (head.encoding, head.limit_bytes);
    let reads_long_details = head.reads_long_details;
    let accepted = (head.accepts_encodings)
        .then(|| headers::find(&parts.headers, &GRPC_ACCEPT_ENCODING))
        .flatten();
    let mut request = head.into_request(peer, Body::empty());
    let mut memory = admitted
        .complete(&mut request)
        .map_err(|status| refused(&status))?;
    if !parts.extensions.is_empty() {
        request.set_extension(parts.extensions);
    }
    let responses = options.response_encoding(accepted);
    // A service of tonic, or the server behind a relay, decides itself whether it compresses.
    // So does a router within another server.
    let accepted = accepted.filter(|_| request.method.descriptor().is_none() || options.is_service);
    if Encoding::ALL.is_empty()
        && accepted.is_some()
        && request.peer == Peer::Unknown
        && options.is_service
    {
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| crate::platform::text::warn("a client accepts compressed responses, which need the feature `grpc-compression` of blixard-rpc"));
    }
    let accepted = Vec::from_iter(encoding::listed(
        accepted.map_or(&[], HeaderValue::as_bytes),
        Encoding::ALL,
    ));
    request.compression = (encoding.or(responses).is_some() || !accepted.is_empty())
        .then(|| Arc::new(Compression::received(encoding, accepted)));
    let may_stream = request
        .method
        .descriptor()
        .is_none_or(|it| it.shape.server_streams());
    let reply = Reply {
        reads_long_details,
        fails_early: may_stream && is_official_client(&parts.headers),
        sizes: request.sizes,
        method: request.method.clone(),
        deadline: request.deadline,
        encoding: responses,
        compression: request.compression.clone(),
        accepted: encoding.and(options.accept_header.as_ref()),
    };
    let method = request.method.descriptor();
    // The message of a one-way call that must wait stays in HTTP/2, which slows its sender.
    let single = method.is_some_and(|method| !method.shape.client_streams())
        && !request.state.slot().is_some_and(|slot| slot.must_wait());
    let mut inbound = Inbound::new(body, request.method.clone(), encoding, limit_bytes);
    inbound.serve(memory.as_ref().map(|memory| memory.intake(method)));
    inbound.set_compression(request.compression.clone());
    // A single request that has arrived completely becomes a message. Otherwise the handler waits for the requests, subject to the call's
    // deadline. The handler polls them itself, so no waker is needed here.
    let cx = &mut Context::from_waker(Waker::noop());
    request.body = match single.then(|| inbound.poll_whole(cx)) {
        Some(Poll::Ready(Ok(message))) => {
            drop(inbound);
            if let Some(memory) = &mut memory
                && let Err(status) = memory.add(message.len())
            {
                return Err(reply.with(Err(status)).into());
            }
            Body::one(message)
        }
        Some(Poll::Ready(Err(broken))) => {
            let status = Requests::<B>::status(inbound.path(), broken);
            return Err(reply.with(Err(status)).into());
        }
        Some(Poll::Pending) | None => {
            inbound.keep_in(memory.as_mut());
            inbound.may_stall();
            Body::stream(Requests(inbound))
        }
    };
    Ok((request, memory, reply))
}

/// The properties of a call that its response depends on.
pub(super) struct Reply<'a> {
    /// Whether a stream that fails at once is answered without initial headers.
    fails_early: bool,
    reads_long_details: bool,
    sizes: SizeLimits,
    method: Method,
    deadline: Option<Instant>,
    encoding: Option<Encoding>,
    compression: Option<Arc<Compression>>,
    /// Encodings that the server accepts. Responses to compressed requests confirm them.
    accepted: Option<&'a HeaderValue>,
}

impl Reply<'_> {
    pub(super) fn with(mut self, answered: Result<Response>) -> http::Response<Outbound> {
        self.encoding = self
            .encoding
            .or_else(|| self.compression.as_ref()?.response_encoding());
        let answered = match answered {
            Ok(Response { metadata, body }) if self.fails_early && metadata.is_empty() => {
                catch_unwind(AssertUnwindSafe(|| body.unless_failed()))
                    .unwrap_or_else(|_| Err(panicked()))
                    .map(Response::new)
            }
            answered => answered,
        };
        let has_long_details = self.reads_long_details
            && answered
                .as_ref()
                .is_err_and(|status| status::has_long_details(status, self.sizes));
        let answered = match answered {
            Err(status) if has_long_details => Ok(Response::new(Body::failed(status))),
            answered => answered,
        };
        let mut response = match answered {
            Ok(Response { metadata, body }) => {
                let body = Outbound::new(body, self.method, self.encoding, Side::Server)
                    .with_deadline(self.deadline)
                    .with_long_details(self.reads_long_details)
                    .with_sizes(self.sizes)
                    .with_compression(self.compression);
                let mut response = http::Response::new(body);
                let block = response.headers_mut();
                block.insert(CONTENT_TYPE, headers::CONTENT_TYPE);
                if let Some(encoding) = self.encoding {
                    block.insert(GRPC_ENCODING, HeaderValue::from_static(encoding.name()));
                }
                if has_long_details {
                    block.insert(headers::LONG_DETAILS, HeaderValue::from_static("1"));
                }
                headers::write(&metadata, block);
                response
            }
            Err(status) => failed(&status, self.sizes),
        };
        if let Some(accepted) = self.accepted {
            let block = response.headers_mut();
            block.insert(GRPC_ACCEPT_ENCODING, accepted.clone());
        }
        response
    }
}

/// Returns whether the caller uses a library of the gRPC project. These libraries retry no call that has received initial headers
/// (gRFC A6). Clients in Rust need those headers, because they tell an error of the call from an error of its stream.
fn is_official_client(block: &HeaderMap) -> bool {
    let agent = headers::find(block, &USER_AGENT).and_then(|it| it.to_str().ok());
    agent.is_some_and(|it| {
        it.split(' ')
            .any(|product| product.starts_with("grpc-") && !product.starts_with("grpc-rust"))
    })
}

/// Creates a response that contains only a status.
pub(crate) fn refused(status: &Status) -> http::Response<Outbound> {
    failed(status, SizeLimits::new())
}

fn failed(status: &Status, sizes: SizeLimits) -> http::Response<Outbound> {
    let mut response = http::Response::new(Outbound::nothing());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, headers::CONTENT_TYPE);
    status::write_within(status, sizes, headers);
    response
}

/// The information in the headers of a call.
pub(super) struct Head {
    pub(super) method: Method,
    /// The deadline that the caller has sent.
    pub(super) deadline: Option<Instant>,
    metadata: Metadata,
    priority: Priority,
    pub(super) encoding: Option<Encoding>,
    pub(super) limit_bytes: usize,
    sizes: SizeLimits,
    arrival: Arc<Arrival>,
    claim: (Claimed, Option<Claim>),
    accepts_encodings: bool,
    reads_long_details: bool,
    is_forwarded: bool,
}

pub(super) enum Refusal {
    Status(Status),
    /// The encoding of the requests is not supported. The response lists the supported encodings.
    Encoding(Status),
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::Status(status.with_not_accepted())
    }
}

impl Head {
    #[inline]
    pub(super) fn read<D: Dispatch>(
        dispatch: &D,
        options: &MessageOptions,
        callers: &Callers,
        known: Option<&'static MethodDescriptor>,
        parts: &Parts,
    ) -> Result<Self, Refusal> {
        let (uri, block) = (&parts.uri, &parts.headers);
        // Includes the query, since a path with a query does not name a method.
        let path = uri.path_and_query().map_or("", PathAndQuery::as_str);
        let known = known.filter(|_| uri.query().is_none());
        let method = known.map_or_else(|| Method::Path(path.into()), Method::Known);
        let found = OfRequest::find(block);
        let deadline = deadline_of(found.timeout, &method)?;
        let encoding = match found.encoding.map(HeaderValue::as_bytes) {
            None | Some(b"identity") => None,
            Some(name) => Some(encoding::find(name, &options.accept).ok_or_else(|| {
                Refusal::Encoding(
                    Status::unimplemented(format!(
                        "{}: the server does not accept the encoding {:?}; accepted encodings: {}{}",
                        method.path(),
                        shortened(name),
                        encoding::names(&options.accept),
                        if Encoding::ALL.is_empty() { "; blixard-rpc needs its feature `grpc-compression`" } else { "" }
                    ))
                    .with_not_accepted(),
                )
            })?),
        };
        let metadata = if found.has_others {
            headers::read(block).map_err(|unreadable| unreadable.status(method.path()))?
        } else {
            Metadata::new()
        };
        let (sizes, request_bytes) = options.sizes(dispatch.terminal().size_limits());
        check_metadata(&metadata, sizes, method.path(), "request")?;
        let priority = found
            .priority
            .and_then(|value| priority(value.as_bytes()))
            .or_else(|| known.map(|known| known.priority))
            .unwrap_or_default();
        let limit_bytes = known.map_or(request_bytes, |known| known.limit_within(sizes));
        Ok(Self {
            method,
            deadline,
            metadata,
            priority,
            encoding,
            limit_bytes: limit_bytes.min(request_bytes),
            sizes,
            arrival: callers.arrival(uri, block, found.user_agent),
            is_forwarded: found.forwarded.is_some(),
            reads_long_details: found.long_details.is_some(),
            accepts_encodings: found.accept_encoding.is_some(),
            claim: claim::read(block, found.schema, known),
        })
    }

    #[inline]
    pub(super) fn into_request(self, peer: Peer, body: Body) -> Request {
        let known = self.method.descriptor();
        let mut request = Request {
            metadata: self.metadata,
            deadline: self.deadline,
            peer,
            sizes: self.sizes,

            claimed: self.claim.0,
            ..Request::of(self.method, Codec::Protobuf, self.priority, body)
        };
        request.arrive(self.arrival);
        if self.is_forwarded {
            request.state.rare_mut().is_forwarded = true;
        }
        if let claim @ Some(_) = self.claim.1 {
            request.set_claim(claim);
        }
        if let Some(known) = known {
            // Resolved here rather than by the router, since the method's deadline also limits the time for sending the response.
            request.resolve_to(known);
        }
        request
    }
}

/// Reads the deadline of a call from its header `grpc-timeout`.
///
/// # Errors
/// Returns `INTERNAL` if the timeout is malformed, and `DEADLINE_EXCEEDED` if it is zero.
#[inline]
fn deadline_of(timeout: Option<&HeaderValue>, method: &Method) -> Result<Option<Instant>> {
    let Some(value) = timeout else {
        return Ok(None);
    };
    let timeout = timeout::parse(value.as_bytes()).map_err(|timeout::Malformed| {
        Status::internal(format!(
            "{}: the grpc-timeout {:?} is not one to eight digits and one of H, M, S, m, u, n",
            method.path(),
            shortened(value.as_bytes())
        ))
    })?;
    if timeout.is_zero() {
        return Err(Status::deadline_exceeded(format!(
            "{}: the deadline had passed before the call began",
            method.path()
        )));
    }
    // A timeout that is too long for the clock is equivalent to no deadline.
    Ok(Instant::now().checked_add(timeout))
}

/// Refuses a request that is not gRPC with protobuf.
fn check_content_type(
    method: &HttpMethod,
    block: &HeaderMap,
) -> Result<(), Box<http::Response<Outbound>>> {
    // An HTTP error, with a header that names the accepted value.
    let not_grpc = |status, name: HeaderName, value| {
        let mut response = http::Response::new(Outbound::nothing());
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
        Err(response.into())
    };
    let unsupported = || {
        not_grpc(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ACCEPT,
            "application/grpc",
        )
    };
    let value = headers::find(block, &CONTENT_TYPE);
    if !value.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return unsupported();
    }
    if method != HttpMethod::POST {
        return not_grpc(StatusCode::METHOD_NOT_ALLOWED, ALLOW, "POST");
    }
    match value.and_then(headers::other_codec).map(shortened) {
        Some(name) => {
            let message = format!("the server accepts only protobuf messages, not {name:?}");
            Err(refused(&Status::unimplemented(message)).into())
        }
        None if headers::is_grpc(value) => Ok(()),
        // A different content type with the same beginning, such as gRPC-Web.
        None => unsupported(),
    }
}

fn priority(name: &[u8]) -> Option<Priority> {
    Priority::ALL
        .into_iter()
        .find(|priority| priority_name(*priority).as_bytes() == name)
}

/// Returns the beginning of a value that a peer has sent, for use in error messages.
fn shortened(value: &[u8]) -> String {
    const MAX_ECHO_BYTES: usize = 64;
    let end = value.len().min(MAX_ECHO_BYTES);
    String::from_utf8_lossy(&value[..end]).into_owned()
}
