//! The client's half of a call: converts a [`Request`] into an HTTP request, and an HTTP response into a [`Response`] or a status. It does
//! not depend on how HTTP messages are transported.

use std::{
    error::Error as StdError,
    future::{poll_fn, ready},
    mem,
    pin::Pin,
    ptr,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use http::{
    HeaderMap, HeaderValue, Method as HttpMethod, StatusCode, Uri,
    header::{CONTENT_TYPE, TE},
    uri::{Authority, PathAndQuery, Scheme},
};
use http_body::Frame;
use tokio::time::{self, Instant};

use crate::call::Purpose;
use crate::{
    call::{Amount, Body, BoxFuture, Compression, Method, Part, Request, Response},
    message::{Codec, Metadata, MethodDescriptor, Result, Status},
    transport::grpc::{
        http2::ReceivedBody,
        protocol::{
            Inbound, Outbound, PREFIX_BYTES, Responses, Side, claim,
            encoding::{self, Encoding},
            headers::{
                self, GRPC_ACCEPT_ENCODING, GRPC_ENCODING, GRPC_TIMEOUT, PRIORITY, is_grpc,
                priority_name,
            },
            is_one_message,
            status::{self, CallContext, Sent},
            timeout::{self, CallDeadline},
        },
    },
};

/// Encodings and headers that a client uses for its messages.
#[derive(Clone, Debug)]
pub(crate) struct MessageOptions {
    accept: Vec<Encoding>,
    accept_header: Option<HeaderValue>,
    pub(super) send: Option<Encoding>,
    pub(super) user_agent: Option<HeaderValue>,
}

impl Default for MessageOptions {
    /// Returns options that accept compressed responses and send uncompressed requests.
    fn default() -> Self {
        Self {
            accept: Encoding::ALL.to_vec(),
            accept_header: headers::encodings(Encoding::ALL),
            send: None,
            user_agent: None,
        }
    }
}

impl MessageOptions {
    pub(crate) fn set_accept(&mut self, encodings: &[Encoding]) {
        self.accept_header = headers::encodings(encodings);
        self.accept = encodings.to_vec();
    }

    /// Returns whether requests may be compressed.
    pub(crate) fn encoding(&self, request: &Request) -> Option<Encoding> {
        request
            .compression
            .as_ref()
            .and_then(|it| it.chosen_encoding())
            .or(self.send)
    }

    pub(crate) fn accepts_all(&self) -> bool {
        self.accept == Encoding::ALL
    }
}

/// Scheme and authority of the requests of a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    pub(crate) scheme: Option<Scheme>,
    pub(crate) authority: Option<Authority>,
    /// Precedes the path of each method.
    pub(crate) prefix: Option<PathAndQuery>,
}

/// A call whose request was created and whose response has not arrived yet.
pub(crate) struct PendingCall {
    method: Method,
    options: Arc<MessageOptions>,
    deadline: Option<CallDeadline>,
    limit_bytes: usize,
    compression: Option<Arc<Compression>>,
}

impl PendingCall {
    /// Returns the path and the deadline of the call. The status of an error depends on both.
    pub(crate) fn path(&self) -> CallContext<'_> {
        CallContext {
            path: self.method.path(),
            deadline: self.deadline,
        }
    }
}

/// Creates the HTTP request of a call.
///
/// # Errors
/// Returns an error if the request cannot be sent, because its deadline has passed or its codec is not protobuf. The server has not seen
/// such a call.
pub(crate) fn encode_request(
    request: Request,
    options: &Arc<MessageOptions>,
    origin: &Origin,
) -> Result<(http::Request<Outbound>, PendingCall)> {
    let (head, pending) = head(&request, options, origin).map_err(Status::with_not_accepted)?;
    let encoding = options.encoding(&request);
    let Request {
        method,
        body,
        compression,
        sizes,
        ..
    } = request;
    let body = Outbound::new(body, method, encoding, Side::Client)
        .with_compression(compression)
        .with_sizes(sizes);
    Ok((head.map(|()| body), pending))
}

fn head(
    request: &Request,
    options: &Arc<MessageOptions>,
    origin: &Origin,
) -> Result<(http::Request<()>, PendingCall)> {
    let path = request.method.path();
    if request.codec != Codec::Protobuf {
        return Err(Status::internal(format!(
            "{path}: gRPC carries protobuf, and the call was encoded in {:?}",
            request.codec
        )));
    }
    let mut head = http::Request::new(());
    *head.method_mut() = HttpMethod::POST;
    *head.uri_mut() = uri(&request.method, origin)?;
    if let Some(prefix) = &origin.prefix {
        *head.uri_mut() = prefixed(prefix, head.uri())?;
    }
    *head.version_mut() = http::Version::HTTP_2;
    let headers = head.headers_mut();
    headers.reserve(4 + request.metadata.len());
    // Our servers look for the content type several times, and begin with the first header.
    headers.insert(CONTENT_TYPE, headers::CONTENT_TYPE);
    headers.insert(TE, const { HeaderValue::from_static("trailers") });
    let mut deadline = None;
    if let Some(at) = request.deadline {
        let timeout = at.saturating_duration_since(Instant::now());
        if timeout.is_zero() {
            return Err(Status::deadline_exceeded(format!(
                "{path}: the deadline had passed before the call began"
            )));
        }
        deadline = Some(CallDeadline { at, timeout });
        if let Some(value) = timeout::format(timeout) {
            headers.insert(GRPC_TIMEOUT, value);
        }
    }
    if request.state.purpose() == Purpose::Probe {
        headers.insert(GRPC_ENCODING, HeaderValue::from_static("blixard-probe"));
    } else if let Some(encoding) = options.encoding(request) {
        headers.insert(GRPC_ENCODING, HeaderValue::from_static(encoding.name()));
    }
    if request.state.is_for_another() {
        headers.insert(headers::FORWARDED, HeaderValue::from_static("1"));
    }
    if let Some(accepted) = &options.accept_header {
        headers.insert(GRPC_ACCEPT_ENCODING, accepted.clone());
    }
    if let Some(user_agent) = &options.user_agent {
        headers.insert(http::header::USER_AGENT, user_agent.clone());
    }
    let usual = request.method.descriptor().map(|method| method.priority);
    if usual.unwrap_or_default() != request.priority {
        let name = priority_name(request.priority);
        headers.insert(PRIORITY, HeaderValue::from_static(name));
    }
    if request.method.descriptor().map_or_else(
        || request.state.is_for_another(),
        |method| method.error.is_some(),
    ) {
        headers.insert(
            headers::LONG_DETAILS,
            const { HeaderValue::from_static("1") },
        );
    }
    claim::write(request, headers);
    headers::write(&request.metadata, headers);
    let pending = PendingCall {
        method: request.method.clone(),
        options: Arc::clone(options),
        limit_bytes: request.sizes.message_bytes(),
        deadline,
        compression: request.compression.clone(),
    };
    Ok((head, pending))
}

fn uri(method: &Method, origin: &Origin) -> Result<Uri> {
    let path = match (method.descriptor().and_then(parsed_path), method.path()) {
        (Some(parsed), _) => parsed,
        // `http` would drop the fragment, and another method would answer.
        (None, path) if path.contains('#') => {
            return Err(Status::unimplemented(format!(
                "{path:?} is not a path: it contains `#`"
            )));
        }
        (None, path) => PathAndQuery::try_from(path)
            .map_err(|error| Status::unimplemented(format!("{path:?} is not a path: {error}")))?,
    };
    let mut parts = http::uri::Parts::default();
    parts.path_and_query = Some(path);
    parts.scheme.clone_from(&origin.scheme);
    parts.authority.clone_from(&origin.authority);
    Uri::from_parts(parts)
        .map_err(|error| Status::invalid_argument(format!("invalid address for a call: {error}")))
}

/// Returns the path of a method that its service lists. The paths of a service are parsed once.
fn parsed_path(method: &MethodDescriptor) -> Option<PathAndQuery> {
    let service = method.service();
    if !ptr::eq(service.methods.get(method.index)?, method) {
        return None;
    }
    let parse = |method: &MethodDescriptor| {
        PathAndQuery::from_maybe_shared(Bytes::from_static(method.path.as_bytes())).ok()
    };
    let paths = &service.cache.paths;
    paths.get_or_init(|| service.methods.iter().map(parse).collect())[method.index].clone()
}

/// Inserts the path of an origin before the path of a call.
fn prefixed(prefix: &PathAndQuery, uri: &Uri) -> Result<Uri> {
    let invalid = |why: &dyn std::fmt::Display| {
        Status::invalid_argument(format!("invalid origin for a call: {why}"))
    };
    if prefix.query().is_some() {
        return Err(invalid(&"it has a query; send such values as metadata"));
    }
    let method = uri.path_and_query().map_or("", PathAndQuery::as_str);
    let path = [prefix.path().trim_end_matches('/'), method].concat();
    let prefixed = http::uri::Builder::from(uri.clone()).path_and_query(path);
    prefixed.build().map_err(|error| invalid(&error))
}

impl PendingCall {
    /// Converts the HTTP response into the response of the call. If the method returns a single message, the response is read to its end.
    /// Otherwise the caller reads the messages as a stream. `guard` is dropped when the response was read or dropped.
    ///
    /// # Errors
    /// Returns the status of the call if the call has already failed.
    pub(crate) fn decode_response<B: ReceivedBody, G: Send + Unpin + 'static>(
        self,
        response: http::Response<B>,
        guard: G,
    ) -> impl Future<Output = Result<Response>> + Unpin {
        // The head is read before this function returns, so that the future is small.
        let ended = match self.read_head(response, guard) {
            Ok(Rest::One(mut one)) => return poll_fn(move |cx| one.poll(cx)).left_future(),
            Ok(Rest::Unusual(response)) => response.left_future(),
            Ok(Rest::Nothing(response)) => ready(Ok(response)).right_future(),
            Err(status) => ready(Err(status)).right_future(),
        };
        ended.right_future()
    }

    fn read_head<B: ReceivedBody, G: Send + Unpin + 'static>(
        self,
        response: http::Response<B>,
        guard: G,
    ) -> Result<Rest<B, G>> {
        let (parts, mut body) = response.into_parts();
        let Some(end) = status::read(&parts.headers) else {
            return self.read_body(&parts, None, body, guard);
        };
        // A proxy may add a gRPC status to its error page.
        let is_page = parts.status != StatusCode::OK || !is_grpc(parts.headers.get(CONTENT_TYPE));
        if body.is_end_stream() || is_page && end.is_err() {
            return self.trailers_only(end).map(Rest::Nothing);
        }
        // The status counts only if nothing follows it. Only reading shows that, because `is_end_stream` is a hint, and because
        // some proxies end the stream with an empty frame.
        Ok(Rest::Unusual(Box::pin(async move {
            let first = match time::timeout(MAX_PAGE_TIME, next_frame(&mut body)).await {
                Ok(Some(Ok(frame))) => Some(frame),
                Ok(Some(Err(error))) if end.is_ok() => {
                    return Err(status::of_error(error, self.path(), Sent::Maybe).with_accepted());
                }
                Ok(_) => return self.trailers_only(end),
                // The server may wait for requests, which the caller sends once it has the response.
                Err(_) => None,
            };
            match self.read_body(&parts, first, body, guard)? {
                Rest::Nothing(response) => Ok(response),
                Rest::One(mut one) => poll_fn(|cx| one.poll(cx)).await,
                Rest::Unusual(response) => response.await,
            }
        })))
    }

    /// Converts a response that consists of headers ("Trailers-Only" in the gRPC specification).
    fn trailers_only(&self, end: Result<Metadata>) -> Result<Response> {
        let trailers = end.map_err(|status| self.path().ended_with(status.unconfirmed()))?;
        Ok(Response::new(Body::empty().with_trailers(trailers)))
    }

    /// Begins to read a response whose status is in its trailers. The frame `first` was already taken from `body`.
    fn read_body<B: ReceivedBody, G: Send + Unpin + 'static>(
        self,
        parts: &http::response::Parts,
        first: Option<Frame<Bytes>>,
        mut body: B,
        guard: G,
    ) -> Result<Rest<B, G>> {
        if parts.status != StatusCode::OK {
            let code = parts.status;
            return Ok(Rest::Unusual(Box::pin(async move {
                let status = trailing_status(body).await;
                drop(guard);
                Err(status.map_or_else(
                    || status::of_http(code),
                    |status| self.path().ended_with(status),
                ))
            })));
        }
        let encoding = self.check_head(&parts.headers)?;
        if let Some(compression) = &self.compression {
            compression.responses.set_encoding(encoding);
        }
        let metadata = headers::read(&parts.headers)
            .map_err(|unreadable| unreadable.status(self.method.path()))?;
        let single = self
            .method
            .descriptor()
            .is_some_and(|method| !method.shape.server_streams());
        // Such a response consists of the details of its error.
        let single = single || headers::find(&parts.headers, &headers::LONG_DETAILS).is_some();
        if single
            && first.is_none()
            && self.compression.is_none()
            && let Some((mut message, trailers)) = body.take_with_trailers(|chunk| {
                is_one_message(chunk, self.limit_bytes) && chunk.get(PREFIX_BYTES) != Some(&0)
            })
        {
            let end = status::read(&trailers).ok_or_else(|| status::missing(self.path()))?;
            let trailers = end.map_err(|status| self.path().ended_with(status))?;
            message.advance(PREFIX_BYTES);
            let body = Body::one(message).with_trailers(trailers);
            return Ok(Rest::Nothing(Response { metadata, body }));
        }
        let mut inbound = Inbound::new(body, self.method, encoding, self.limit_bytes);
        inbound.set_compression(self.compression);
        if let Some(frame) = first {
            inbound.push(frame);
        }
        let mut responses = Responses::new(inbound, self.deadline, guard);
        if single {
            return Ok(Rest::One(Box::new(One {
                responses,
                metadata,
                message: None,
            })));
        }
        responses.inbound.may_stall();
        let body = Body::stream(responses);
        Ok(Rest::Nothing(Response { metadata, body }))
    }

    /// Returns the encoding of the messages in the response.
    ///
    /// # Errors
    /// Returns an error if the content type is not gRPC with protobuf, or if the client does not accept the encoding.
    fn check_head(&self, block: &HeaderMap) -> Result<Option<Encoding>> {
        let content_type = headers::find(block, &CONTENT_TYPE);
        if !is_grpc(content_type) {
            return Err(Status::unknown(format!(
                "{}: the response is not gRPC: its content-type is {:?}",
                self.path(),
                content_type
                    .map(|value| String::from_utf8_lossy(value.as_bytes()))
                    .unwrap_or_default()
            )));
        }
        // Some servers spell the name out.
        if let Some(codec) = content_type.and_then(headers::other_codec)
            && codec != b"protobuf"
        {
            return Err(Status::internal(format!(
                "{}: the response has the codec {:?}, but the client reads only protobuf",
                self.path(),
                String::from_utf8_lossy(codec)
            )));
        }
        match headers::find(block, &GRPC_ENCODING).map(HeaderValue::as_bytes) {
            None | Some(b"identity") => Ok(None),
            Some(name) => match encoding::find(name, &self.options.accept) {
                Some(encoding) => Ok(Some(encoding)),
                None => Err(Status::internal(format!(
                    "{}: the response is compressed with {:?}, which the client does not accept; accepted encodings: {}",
                    self.path(),
                    String::from_utf8_lossy(name),
                    encoding::names(&self.options.accept)
                ))),
            },
        }
    }
}

/// Returns the next frame that is not empty.
async fn next_frame<B: ReceivedBody>(
    body: &mut B,
) -> Option<Result<Frame<Bytes>, Box<dyn StdError + Send + Sync>>> {
    loop {
        match poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await? {
            Ok(frame) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            frame => return Some(frame.map_err(Into::into)),
        }
    }
}

/// Returns the gRPC status in the trailers of a response with an HTTP error, if it arrives soon. It takes precedence over the HTTP status.
async fn trailing_status<B: ReceivedBody>(mut body: B) -> Option<Status> {
    let trailers = async {
        let mut left_bytes = MAX_PAGE_BYTES;
        loop {
            let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await?;
            match frame.ok()?.into_data() {
                Ok(chunk) => left_bytes = left_bytes.checked_sub(chunk.len())?,
                Err(frame) => return frame.into_trailers().ok(),
            }
        }
    };
    let trailers = time::timeout(MAX_PAGE_TIME, trailers).await.ok()??;
    status::read(&trailers)?.err()
}

/// Maximum size of the body that is read to find the trailers after it.
const MAX_PAGE_BYTES: usize = 64 * 1024;

/// Time limit for reading the body to find the trailers after it, or to find that it is empty.
const MAX_PAGE_TIME: Duration = Duration::from_secs(1);

/// The part of a response that is read after its head, before the caller receives the response.
enum Rest<B, G> {
    Nothing(Response),
    One(Box<One<B, G>>),
    /// The body of an HTTP error, which may be followed by a status, or the frame after headers with a status.
    Unusual(BoxFuture<'static, Result<Response>>),
}

/// Reads the response of a method that returns a single message.
struct One<B, G> {
    responses: Responses<B, G>,
    metadata: Metadata,
    message: Option<Bytes>,
}

impl<B: ReceivedBody, G> One<B, G> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response>> {
        let got = loop {
            match (
                ready!(self.responses.poll(cx, Amount::One))?,
                self.message.take(),
            ) {
                (Part::Messages(mut one), None) => self.message = one.next(),
                (Part::End(trailers), Some(message)) => {
                    return Poll::Ready(Ok(Response {
                        metadata: mem::take(&mut self.metadata),
                        body: Body::one(message).with_trailers(trailers),
                    }));
                }
                (Part::End(_), None) => break "none",
                (Part::Messages(_), Some(_)) => break "more than one",
            }
        };
        Poll::Ready(Err(Status::unimplemented(format!(
            "{} must return exactly one message, but {got} arrived",
            self.responses.inbound.path()
        ))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Code;

    fn pending(timeout: Option<Duration>) -> PendingCall {
        PendingCall {
            limit_bytes: crate::message::MAX_MESSAGE_BYTES,
            method: Method::Path("/a.B/C".into()),
            options: Arc::default(),
            deadline: timeout.map(|timeout| CallDeadline {
                at: Instant::now() + timeout,
                timeout,
            }),
            compression: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_is_told_from_a_cancelled_call() {
        const TONICS: &str = "Timeout expired";
        let second = Duration::from_secs(1);
        for (timeout, takes, message, code) in [
            (Some(second), Duration::ZERO, TONICS, Code::DeadlineExceeded),
            (None, second, TONICS, Code::Cancelled),
            (Some(second), second / 2, "by the server", Code::Cancelled),
            (
                Some(second),
                second,
                "by the server",
                Code::DeadlineExceeded,
            ),
        ] {
            let pending = pending(timeout);
            time::advance(takes).await;
            let response = http::Response::builder()
                .header("grpc-status", "1")
                .header("grpc-message", message)
                .body(tonic::body::Body::empty())
                .unwrap();
            let status = pending.decode_response(response, ()).await.unwrap_err();
            assert_eq!(status.code(), code, "{status:?}");
        }
    }

    #[tokio::test]
    async fn an_answer_with_too_much_metadata_is_an_error() {
        let response = http::Response::builder()
            .header(CONTENT_TYPE, headers::CONTENT_TYPE)
            .header("k-bin", ",".repeat(10_000))
            .body(tonic::body::Body::empty())
            .unwrap();
        let status = pending(None)
            .decode_response(response, ())
            .await
            .unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    }

    /// A body that does not announce its end. `None` is a pause that lasts forever.
    struct Frames(std::vec::IntoIter<Option<Frame<Bytes>>>);

    impl ReceivedBody for Frames {}

    impl http_body::Body for Frames {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>>>> {
            match self.0.as_slice() {
                [None, ..] => Poll::Pending,
                _ => Poll::Ready(self.0.next().flatten().map(Ok)),
            }
        }
    }

    async fn respond(
        content_type: &str,
        code: u16,
        frames: Vec<Option<Frame<Bytes>>>,
    ) -> Result<Response> {
        let head = http::Response::builder()
            .header(CONTENT_TYPE, content_type)
            .header("grpc-status", code);
        pending(None)
            .decode_response(head.body(Frames(frames.into_iter())).unwrap(), ())
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_status_in_the_headers_counts_only_if_nothing_follows() {
        const GRPC: &str = "application/grpc";
        let data = |bytes| Some(Frame::data(Bytes::from_static(bytes)));
        let row = || data(b"\0\0\0\0\x03row");
        let end = |code: u16| {
            Some(Frame::trailers(HeaderMap::from_iter([(
                headers::GRPC_STATUS,
                code.into(),
            )])))
        };
        for (content_type, code, frames, expected) in [
            (GRPC, 0, vec![row(), end(9)], (1, Code::FailedPrecondition)),
            (GRPC, 5, vec![row(), row(), end(0)], (2, Code::Ok)),
            (GRPC, 5, vec![end(9)], (0, Code::FailedPrecondition)),
            (GRPC, 0, vec![row()], (1, Code::Internal)),
            (GRPC, 5, vec![data(b"")], (0, Code::NotFound)),
            (GRPC, 0, vec![], (0, Code::Ok)),
            ("text/html", 5, vec![data(b"<p>")], (0, Code::NotFound)),
            ("text/html", 0, vec![data(b"<p>")], (0, Code::Unknown)),
            (
                "application/grpc+proto ;a=b",
                0,
                vec![row(), end(0)],
                (1, Code::Ok),
            ),
            (
                "application/grpc+json",
                0,
                vec![row(), end(0)],
                (0, Code::Internal),
            ),
        ] {
            let (case, mut rows) = (format!("{content_type} {code} {frames:?}"), 0);
            let read = async {
                let mut body = respond(content_type, code, frames).await?.body;
                while body.next().await.transpose()?.is_some() {
                    rows += 1;
                }
                Ok(Code::Ok)
            };
            let code = read.await.unwrap_or_else(|status: Status| status.code());
            assert_eq!((rows, code), expected, "{case}");
        }
        assert!(respond(GRPC, 0, vec![None]).await.unwrap().body.is_stream());
    }
}
